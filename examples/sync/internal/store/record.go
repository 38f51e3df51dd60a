package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
)

// Version orders the writes to a key. Versions compare by Epoch, then Writer, then Sequence.
// Epoch is a logical clock. Writer is unique to each writer and breaks ties between concurrent
// writers. Sequence orders one writer's writes. The zero Version is lower than that of any record.
type Version struct{ Epoch, Sequence, Writer uint64 }

// Compare returns -1 if v is older than w, 0 if they are equal, and +1 if v is newer.
func (v Version) Compare(w Version) int {
	return cmp.Or(cmp.Compare(v.Epoch, w.Epoch), cmp.Compare(v.Writer, w.Writer), cmp.Compare(v.Sequence, w.Sequence))
}

// String returns "epoch.sequence", without the writer.
func (v Version) String() string { return fmt.Sprintf("%d.%d", v.Epoch, v.Sequence) }

// Record is one key of a partition at one version.
type Record struct {
	Partition int
	Version   Version
	Deleted   bool
	Key       string
	Value     []byte // nil when Deleted
}

// errCorrupt reports stored bytes that cannot be decoded.
var errCorrupt = errors.New("store: truncated or corrupt record")

func deletedByte(deleted bool) byte {
	if deleted {
		return 1
	}
	return 0
}

// The pebble key of a record is dataSpace, the partition as four big-endian bytes, and the user's
// key. The keys of a partition are therefore contiguous and sorted.
const (
	metaSpace    byte = 0
	dataSpace    byte = 1
	keyPrefixLen      = 5
	// valueHeaderLen is the size of the header before a value: epoch, sequence, writer, deleted flag.
	valueHeaderLen = 25
)

func partitionPrefix(partition int) []byte {
	//#nosec G115 -- a partition is below topology.MaxPartitions
	return binary.BigEndian.AppendUint32([]byte{dataSpace}, uint32(partition))
}

func recordKey(partition int, key string) []byte { return append(partitionPrefix(partition), key...) }

// keySuccessor returns the smallest key that is greater than key.
func keySuccessor(key []byte) []byte { return append(key, 0) }

func encodeValue(r *Record) []byte {
	b := make([]byte, 0, valueHeaderLen+len(r.Value))
	b = binary.BigEndian.AppendUint64(b, r.Version.Epoch)
	b = binary.BigEndian.AppendUint64(b, r.Version.Sequence)
	b = binary.BigEndian.AppendUint64(b, r.Version.Writer)
	return append(append(b, deletedByte(r.Deleted)), r.Value...)
}

// decodeHeader decodes the header of a stored value.
func decodeHeader(b []byte) (v Version, deleted bool, err error) {
	if len(b) < valueHeaderLen || b[valueHeaderLen-1] > 1 {
		return v, false, errCorrupt
	}
	v = Version{
		Epoch: binary.BigEndian.Uint64(b), Sequence: binary.BigEndian.Uint64(b[8:]),
		Writer: binary.BigEndian.Uint64(b[16:]),
	}
	return v, b[valueHeaderLen-1] == 1, nil
}

// decodeValue decodes a stored record. It copies the value, because pebble reuses b.
func decodeValue(partition int, key string, b []byte) (Record, error) {
	v, deleted, err := decodeHeader(b)
	if err != nil {
		return Record{}, err
	}
	r := Record{Partition: partition, Key: key, Version: v, Deleted: deleted}
	if !deleted {
		r.Value = append([]byte{}, b[valueHeaderLen:]...)
	}
	return r, nil
}
