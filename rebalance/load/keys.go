package load

import (
	"cmp"
	"slices"
)

const (
	// MaxKeyBytes is the length to which a [Key] is shortened.
	MaxKeyBytes = 128
	// trackedKeys is the number of keys that a meter follows. It understates the load of a key by at most
	// 1/trackedKeys of the node's load, apart from the error of sampling.
	trackedKeys = 32
	// reportedKeys is the number of keys in a Sample.
	reportedKeys = 4
)

// Key is the load of one key. Keys are the application's data: show them only to clients that may read it.
type Key struct {
	// Key has the first MaxKeyBytes of the key, or of its hash tag. It may have any content.
	Key []byte `json:"key"`
	// Partition is the index of its partition.
	Partition int `json:"partition"`
	// Load is an estimate. Its unit depends on the record that has the Key.
	Load float64 `json:"load"`
}

// topKeys finds the busiest keys in fixed memory, with the Space-Saving algorithm of Metwally, Agrawal and El Abbadi
// (2005). A new key replaces the least busy one and inherits its count, so a key that is busy for long enough stays.
// The zero value is empty.
type topKeys [trackedKeys]keyCounter

type keyCounter struct {
	key       [MaxKeyBytes]byte
	length    int
	partition int
	// count includes inherited, the count of the key that this one has replaced.
	count, inherited float64
}

func (t *topKeys) add(partition int, key string, cost float64) {
	key = key[:min(len(key), MaxKeyBytes)]
	least := &t[0]
	for i := range t {
		c := &t[i]
		if c.partition == partition && string(c.key[:c.length]) == key {
			c.count += cost
			return
		}
		if c.count < least.count {
			least = c
		}
	}
	least.length, least.partition = copy(least.key[:], key), partition
	least.inherited = least.count
	least.count += cost
}

// take returns the busiest keys, and empties t.
func (t *topKeys) take() []Key {
	var keys []Key
	for i := range t {
		if c := &t[i]; c.count > 0 {
			key := slices.Clone(c.key[:c.length])
			keys = append(keys, Key{Key: key, Partition: c.partition, Load: c.count - c.inherited})
		}
	}
	*t = topKeys{}
	slices.SortFunc(keys, func(a, b Key) int {
		return cmp.Or(cmp.Compare(b.Load, a.Load), cmp.Compare(a.Partition, b.Partition), slices.Compare(a.Key, b.Key))
	})
	return keys[:min(len(keys), reportedKeys)]
}
