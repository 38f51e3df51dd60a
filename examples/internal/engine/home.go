package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/ring"
)

// home is where the keys of a partition lie: behind a number that all of them begin with. When a
// partition becomes two nothing is copied: both have one home from then on, and each its own keys
// in it. A copy that comes in has a home of its own.
type home struct {
	id uint32
	// of is how many partitions there were when the home was shared last, and hash how they have
	// their keys. 0: all is one partition's.
	of   uint32
	hash ring.Hash
}

// records is in the place of a home for what the engine notes: which home each partition has.
const records = math.MaxUint32

var formatKey = prefixed(records, 'v')

func prefixed(id uint32, more ...byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, id), more...)
}

func recordOf(partition int) []byte {
	return binary.BigEndian.AppendUint32(prefixed(records, 'h'), uint32(partition)) //#nosec G115 -- an index
}

func (h home) record() []byte {
	return append(binary.BigEndian.AppendUint32(prefixed(h.id), h.of), byte(h.hash))
}

// mine tells the keys of a partition from others in the home; nil if there are none.
func (h home) mine(partition int) func(key string) bool {
	l, err := ring.NewLocator(h.hash, int(h.of))
	if err != nil {
		return nil
	}
	return func(key string) bool { return l.Locate(key) == partition }
}

// all is what a home has.
func all(id uint32) pebble.KeyRange {
	return pebble.KeyRange{Start: prefixed(id), End: prefixed(id + 1)}
}

// load finds the partitions' homes, and removes what belongs to none: copies that were cut short.
func (e *Engine) load() error {
	used := make(map[uint32]bool)
	err := each(e.db, pebble.KeyRange{Start: prefixed(records, 'h'), End: prefixed(records, 'h'+1)},
		func(key, v []byte) error {
			h := home{binary.BigEndian.Uint32(v), binary.BigEndian.Uint32(v[4:]), ring.Hash(v[8])}
			e.homes[int(binary.BigEndian.Uint32(key[5:]))], used[h.id] = h, true
			e.last.Store(max(e.last.Load(), h.id))
			return nil
		})
	if err != nil {
		return err
	}
	it, err := e.db.NewIter(&pebble.IterOptions{UpperBound: prefixed(records)})
	if err != nil {
		return err
	}
	var left []uint32
	for ok := it.First(); ok; {
		id := binary.BigEndian.Uint32(it.Key())
		if e.last.Store(max(e.last.Load(), id)); !used[id] {
			left = append(left, id)
		}
		ok = it.SeekGE(prefixed(id + 1))
	}
	if err := it.Close(); err != nil {
		return err
	}
	_, done, err := e.db.Get(formatKey)
	switch {
	case err == nil:
		err = done.Close()
	case errors.Is(err, pebble.ErrNotFound) && len(left) > 0:
		return fmt.Errorf("%s has the data of an earlier version, in a form that this program does not read: "+
			"start it with a new DATA_DIR", e.dir)
	case errors.Is(err, pebble.ErrNotFound):
		err = e.db.Set(formatKey, nil, pebble.Sync)
	}
	for _, id := range left {
		err = errors.Join(err, e.db.DeleteRange(all(id).Start, all(id).End, pebble.NoSync))
	}
	return err
}

// homeOf returns the home of a partition, a new one if it has none.
func (e *Engine) homeOf(partition int) (home, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if h, ok := e.homes[partition]; ok {
		return h, nil
	}
	h := home{id: e.last.Add(1)}
	e.homes[partition] = h
	return h, e.db.Set(recordOf(partition), h.record(), pebble.NoSync) // on disk before anything in it
}

// move gives a partition another home, with what else the batch does, or none. It returns when
// that is on disk.
func (e *Engine) move(partition int, to *home, with *pebble.Batch) error {
	if to == nil {
		_ = with.Delete(recordOf(partition), nil) // a batch that is too large says so at Commit
	} else {
		_ = with.Set(recordOf(partition), to.record(), nil) // likewise
	}
	if err := errors.Join(with.Commit(pebble.Sync), with.Close()); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if delete(e.homes, partition); to != nil {
		e.homes[partition] = *to
	}
	return nil
}

// users returns how many partitions have a home.
func (e *Engine) users(id uint32) (n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, h := range e.homes {
		if h.id == id {
			n++
		}
	}
	return n
}
