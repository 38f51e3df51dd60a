package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// maxDataKeyBytes is the maximum length of a key of the custom data.
const maxDataKeyBytes = 256

// CheckDataChange returns topology.ErrInvalid if cmd is a change of the custom data that no node may propose.
func CheckDataChange(cmd Command) error {
	if put, ok := cmd.(PutData); ok {
		if err := validateDatum(put.Key, put.Value); err != nil {
			return fmt.Errorf("%w: %w", topology.ErrInvalid, err)
		}
	}
	return nil
}

func (c PutData) apply(d *draft) Outcome {
	if !d.next.Bootstrapped() {
		return conflict(reasonNotBootstrapped)
	}
	if err := validateDatum(c.Key, c.Value); err != nil {
		return invalid(err.Error())
	}
	i, found := findDatum(&d.next, c.Key)
	switch {
	case c.IfVersion != nil && found && d.next.Data[i].Version != *c.IfVersion:
		return conflict(fmt.Sprintf("the key has version %d, not %d", d.next.Data[i].Version, *c.IfVersion))
	case c.IfVersion != nil && !found && *c.IfVersion != 0:
		return conflict(fmt.Sprintf("no such key: version %d was expected", *c.IfVersion))
	case found && c.IfVersion == nil && bytes.Equal(d.next.Data[i].Value, c.Value):
		return unchanged("the key already has this value")
	case !found && len(d.next.Data) >= topology.MaxDataKeys:
		return invalid(fmt.Sprintf("custom data has the maximum of %d keys: delete some", topology.MaxDataKeys))
	}
	totalBytes := len(c.Key) + len(c.Value)
	for _, other := range d.next.Data {
		if other.Key != c.Key {
			totalBytes += len(other.Key) + len(other.Value)
		}
	}
	if totalBytes > topology.MaxDataBytes {
		return invalid(fmt.Sprintf("custom data would have %d bytes, but the maximum is %d: delete some keys",
			totalBytes, topology.MaxDataBytes))
	}
	datum := &topology.Datum{Key: c.Key, Value: bytes.Clone(c.Value), Version: d.index}
	d.next.Data = slices.Clone(d.next.Data)
	if found {
		d.next.Data[i] = datum
		return changed()
	}
	d.next.Data = slices.Insert(d.next.Data, i, datum)
	return changed()
}

func (c DeleteData) apply(d *draft) Outcome {
	i, found := findDatum(&d.next, c.Key)
	if !found {
		return unchanged("no such key")
	}
	d.next.Data = slices.Delete(slices.Clone(d.next.Data), i, i+1)
	if len(d.next.Data) == 0 {
		d.next.Data = nil // Match a decoded snapshot, in which empty data is nil.
	}
	return changed()
}

// checkData verifies that the custom data is sorted and within its limits.
func checkData(t *topology.Topology, report reportFunc) {
	totalBytes := 0
	for i, datum := range t.Data {
		if datum == nil {
			report("custom data %d is missing", i)
			return
		}
		totalBytes += len(datum.Key) + len(datum.Value)
		if i > 0 && t.Data[i-1].Key >= datum.Key {
			report("custom data is not sorted at %.80q", datum.Key)
		}
		if err := validateDatum(datum.Key, datum.Value); err != nil {
			report("%w", err)
		}
		if datum.Version > t.Version {
			report("custom data %.80q has version %d, above the topology's %d", datum.Key, datum.Version, t.Version)
		}
	}
	if len(t.Data) > topology.MaxDataKeys || totalBytes > topology.MaxDataBytes {
		report("custom data has %d keys and %d bytes", len(t.Data), totalBytes)
	}
}

// findDatum returns the index at which key is, or would be inserted, in t.Data, and whether it is present.
func findDatum(t *topology.Topology, key string) (int, bool) {
	return slices.BinarySearchFunc(t.Data, key, func(d *topology.Datum, key string) int {
		return strings.Compare(d.Key, key)
	})
}

// validateDatum returns an error unless key has 1 to 256 printable bytes and value has at most MaxDataValue bytes.
func validateDatum(key string, value []byte) error {
	switch {
	case key == "" || !textcheck.IsPrintable(key, maxDataKeyBytes):
		return fmt.Errorf("custom data key %.80q: use 1 to %d printable bytes", key, maxDataKeyBytes)
	case len(value) > topology.MaxDataValue:
		return fmt.Errorf("custom data value of %.80q has %d bytes: use at most %d",
			key, len(value), topology.MaxDataValue)
	}
	return nil
}
