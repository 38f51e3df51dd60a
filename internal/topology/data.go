package topology

import (
	"slices"
	"strings"
)

// Limits on custom data, the key-value pairs that an application stores in the topology. Every node keeps all custom
// data in memory, in its Raft log and in its snapshots, so it is suitable only for small amounts of metadata.
const (
	// MaxDataKeys is the maximum number of keys.
	MaxDataKeys = 4096
	// MaxDataValue is the maximum size of one value, in bytes.
	MaxDataValue = 1 << 20
	// MaxDataBytes is the maximum total size of all keys and values, in bytes.
	MaxDataBytes = 32 << 20
)

// Datum returns the custom data with the given key, or nil if there is none. It takes O(log n) time.
func (t *Topology) Datum(key string) *Datum {
	i, found := slices.BinarySearchFunc(t.Data, key, func(d *Datum, key string) int {
		return strings.Compare(d.Key, key)
	})
	if !found {
		return nil
	}
	return t.Data[i]
}
