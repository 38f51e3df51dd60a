package engine

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/skshohagmiah/clusterkit/replica"
)

// machine is one partition in a node's database: a replica.Durable and a replica.Splitter.
type machine struct {
	*Engine
	partition int
	home      uint32
	// mine tells its keys from others in the home; nil if there are none.
	mine func(key string) bool
}

const (
	data  = 'd'
	notes = 'n'
)

// key is where a key lies.
func (m *machine) key(key []byte) []byte { return append(prefixed(m.home, data), key...) }

// note is where a note lies, beside those of others in the home.
func (m *machine) note(name []byte) []byte {
	//#nosec G115 -- an index
	return append(binary.BigEndian.AppendUint32(prefixed(m.home, notes), uint32(m.partition)), name...)
}

// Where the names begin in what key and note return.
const (
	keyAt  = 5
	noteAt = 9
)

func (m *machine) has(key []byte) bool { return m.mine == nil || m.mine(string(key)) }

// each calls f for the partition's keys that follow one, and their values.
func (m *machine) each(db pebble.Reader, after []byte, f func(key, value []byte) error) error {
	from := m.key(nil)
	if len(after) > 0 {
		from = append(m.key(after), 0)
	}
	return each(db, pebble.KeyRange{Start: from, End: prefixed(m.home, data+1)}, func(key, value []byte) error {
		if !m.has(key[keyAt:]) {
			return nil
		}
		return f(key[keyAt:], value)
	})
}

// eachNote calls f for the partition's notes.
func (m *machine) eachNote(db pebble.Reader, f func(name, note []byte) error) error {
	next := *m
	next.partition++
	return each(db, pebble.KeyRange{Start: m.note(nil), End: next.note(nil)}, func(key, note []byte) error {
		return f(key[noteAt:], note)
	})
}

// each calls f for keys and their values, in their order.
func each(db pebble.Reader, keys pebble.KeyRange, f func(key, value []byte) error) error {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: keys.Start, UpperBound: keys.End})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		err = f(it.Key(), it.Value())
	}
	return errors.Join(err, it.Close())
}

// Apply is of replica.Machine. What is no run of at most ops.Most operations changes nothing,
// and is answered so.
func (m *machine) Apply(b *replica.Batch) error {
	w := m.db.NewBatch()
	key := m.key(nil)
	for i, c := range b.Commands {
		if n, err := ops.Count(c.Body); err != nil || n > ops.Most {
			b.Commands[i].Answer = fmt.Appendf(nil, "no run of at most %d operations", ops.Most)
			continue
		}
		for rest := c.Body; len(rest) > 0; {
			var o ops.Op
			o, rest, _ = ops.Next(rest) // Count has read it
			if m.has(o.Key) {
				// a command from before the partition was split, which the other one has as well
				key = append(key[:keyAt], o.Key...)
				put(w, key, o.Value, o.Delete)
			}
		}
	}
	for name, note := range b.Notes() {
		put(w, m.note([]byte(name)), note, note == nil)
	}
	return errors.Join(w.Commit(pebble.NoSync), w.Close())
}

func put(w *pebble.Batch, key, value []byte, remove bool) {
	if remove {
		_ = w.Delete(key, nil) // a batch that is too large says so at Commit
		return
	}
	_ = w.Set(key, value, nil) // likewise
}

// Read is of replica.Machine.
func (m *machine) Read(query []byte) ([]byte, error) {
	if len(query) == 0 {
		return nil, ops.ErrDamaged
	}
	if ops.IsPage(query) {
		return m.page(query[1:])
	}
	if !m.has(query[1:]) {
		return ops.Answer(nil, false), nil
	}
	v, done, err := m.db.Get(m.key(query[1:]))
	if errors.Is(err, pebble.ErrNotFound) {
		return ops.Answer(nil, false), nil
	} else if err != nil {
		return nil, err
	}
	if ops.IsBrief(query) && len(v) > strangers.Large {
		return ops.Long(len(v)), done.Close()
	}
	return ops.Answer(v, true), done.Close()
}

// page returns keys after one, and their values.
func (m *machine) page(after []byte) (run []byte, err error) {
	full := errors.New("full")
	err = m.each(m.db, after, func(key, value []byte) error {
		if run = ops.AppendSet(run, string(key), string(value)); len(run) >= ops.MaxPage {
			return full
		}
		return nil
	})
	if errors.Is(err, full) {
		err = nil
	}
	return run, err
}

// Notes is of replica.Durable.
func (m *machine) Notes() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		enough := errors.New("enough")
		err := m.eachNote(m.db, func(name, note []byte) error {
			if !yield(string(name), note) {
				return enough
			}
			return nil
		})
		if err != nil && !errors.Is(err, enough) {
			// to go on without them would do things twice
			panic(fmt.Errorf("read the notes of partition %d: %w", m.partition, err))
		}
	}
}

// Sync is of replica.Durable: the database's log keeps the order.
func (m *machine) Sync() error { return m.db.LogData(nil, pebble.Sync) }

// Drop is of replica.Durable.
func (m *machine) Drop() error {
	if err := m.move(m.partition, nil, m.db.NewBatch()); err != nil {
		return err
	}
	return m.clear()
}

// clear removes what the partition had in a home that it has left.
func (m *machine) clear() error {
	if m.users(m.home) == 0 {
		return m.db.DeleteRange(all(m.home).Start, all(m.home).End, pebble.Sync)
	}
	next := *m
	next.partition++
	err := m.db.DeleteRange(m.note(nil), next.note(nil), pebble.NoSync)
	if m.mine == nil {
		return err // which keys it had is not known
	}
	return errors.Join(err, m.each(m.db, nil, func(key, _ []byte) error {
		return m.db.Delete(m.key(key), pebble.NoSync)
	}))
}

// pair is a key, behind one of the kinds, and its value, as copies have them.
type pair struct{ Key, Value []byte }

// Snapshot is of replica.Machine.
func (m *machine) Snapshot() func(io.Writer) error {
	s, now := m.db.NewSnapshot(), *m
	return func(to io.Writer) error {
		w := bufio.NewWriter(to)
		enc := gob.NewEncoder(w)
		send := func(kind byte) func(key, value []byte) error {
			return func(key, value []byte) error { return enc.Encode(pair{append([]byte{kind}, key...), value}) }
		}
		err := now.each(s, nil, send(data))
		if err == nil {
			err = now.eachNote(s, send(notes))
		}
		return errors.Join(err, s.Close(), w.Flush())
	}
}

// Restore is of replica.Machine: what comes in is a table, in a home of its own.
func (m *machine) Restore(from io.Reader, install func(swap func() error) error) error {
	fresh := machine{Engine: m.Engine, partition: m.partition, home: m.last.Add(1)}
	if err := fresh.fill(gob.NewDecoder(from)); err != nil {
		return err
	}
	old := *m
	err := install(func() error {
		if err := m.move(m.partition, &home{id: fresh.home}, m.db.NewBatch()); err != nil {
			return err
		}
		*m = fresh
		return nil
	})
	if m.home != fresh.home {
		old = fresh
	}
	_ = old.clear() // what is left goes when the database is opened
	return err
}

// fill has what comes become a table of the home, which is empty.
func (m *machine) fill(from *gob.Decoder) error {
	path := filepath.Join(m.dir, fmt.Sprintf("partition-%d.copy", m.partition))
	f, err := vfs.Default.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(path) }()
	f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: 512 << 10}) // its end would hold up other writes
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f),
		sstable.WriterOptions{TableFormat: m.db.FormatMajorVersion().MaxTableFormat()})
	for {
		var p pair
		if err = from.Decode(&p); err != nil {
			break
		}
		key := m.key(p.Key[1:])
		if p.Key[0] == notes {
			key = m.note(p.Key[1:])
		}
		if err = w.Set(key, p.Value); err != nil {
			break
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	return m.db.Ingest(context.Background(), []string{path})
}

// Clone is of replica.Splitter. The two share a home: no key is copied.
func (m *machine) Clone(into replica.Machine) error {
	half := into.(*machine)
	to := home{id: m.home}
	if m.hash != nil {
		hash, err := m.hash()
		if err != nil {
			return err
		}
		to.hash, to.of = hash, uint32(2*(half.partition-m.partition)) //#nosec G115 -- partitions
	}
	half.home = m.home
	w := m.db.NewBatch()
	if err := m.eachNote(m.db, func(name, note []byte) error {
		return w.Set(half.note(name), note, nil)
	}); err != nil {
		return err
	}
	_ = w.Set(recordOf(m.partition), to.record(), nil) // a batch that is too large says so at Commit
	if err := m.move(half.partition, &to, w); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.homes[m.partition] = to
	m.mine, half.mine = to.mine(m.partition), to.mine(half.partition)
	return nil
}

// Keep is of replica.Splitter. Keys of others who share the home stay where they are. Without such
// they came by a log that is older than the split.
func (m *machine) Keep(mine func(key string) bool) error {
	switch {
	case m.mine != nil:
		return nil
	case m.users(m.home) > 1:
		m.mine = mine
		return nil
	}
	return m.each(m.db, nil, func(key, _ []byte) error {
		if mine(string(key)) {
			return nil
		}
		return m.db.Delete(m.key(key), pebble.NoSync)
	})
}
