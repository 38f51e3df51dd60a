package archive

import (
	"encoding/binary"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// scratch keeps the last change of each key in a Scratch, so that memory does not depend on their number.
type scratch struct {
	store *Scratch
	// key and value are buffers.
	key, value []byte
}

// storedChange is a change with its place in a log.
type storedChange struct {
	tablebackup.Change
	partition int
	// index and clock are as in tablebackup.LogEntry.
	index uint64
	clock time.Duration
}

// rowAt returns the row of a put as it is when its partition's clock has another value, or false if it has expired.
func rowAt(row tablebackup.Entry, written, now time.Duration) (tablebackup.Entry, bool) {
	if row.Remaining == 0 || row.Deadline != 0 { // The restore compares a deadline with the wall clock.
		return row, true
	}
	left := row.Remaining - (now - written)
	row.Remaining = max(left, 1)
	return row, left > 0
}

// openScratch returns an empty scratch. The caller must call close after success.
func openScratch() (*scratch, error) {
	store, err := openTemporary(scratchMemoryBytes)
	if err != nil {
		return nil, err
	}
	return &scratch{store: store}, nil
}

func (s *scratch) close() { s.store.Close() }

// put replaces the change of the same row. The commands of a state machine are all kept.
func (s *scratch) put(c storedChange) error {
	s.key = append(append(append(s.key[:0], c.Table...), 0), c.Key...)
	if c.Kind == tablebackup.ChangeCommand {
		s.key = binary.BigEndian.AppendUint32(s.key, uint32(c.partition)) //#nosec G115 -- see maxPartitions
		s.key = binary.BigEndian.AppendUint64(s.key, c.Revision)
	}
	var packer tablebackup.LogPacker
	c.Table, c.Key = "", nil
	packer.Add(c.index, c.clock, c.Change)
	s.value = binary.BigEndian.AppendUint32(s.value[:0], uint32(c.partition)) //#nosec G115 -- as above
	s.value = append(s.value, packer.Bytes()...)
	return s.store.Set(s.key, s.value)
}

// get returns the last change of a row, or a zero one. The caller owns it.
func (s *scratch) get(table string, key []byte) (storedChange, error) {
	s.key = append(append(append(s.key[:0], table...), 0), key...)
	value, err := s.store.Get(s.key)
	if value == nil {
		return storedChange{}, err
	}
	c := decodeStored(value)
	c.Table, c.Key = table, key
	return c, nil
}

// each calls visit for the changes of a table until an error. Commands are ordered by partition, and then by index.
// The change is valid only during the call.
func (s *scratch) each(table string, visit func(storedChange) error) error {
	for item, err := range s.store.Ascend(append([]byte(table), 0), nil) {
		if err != nil {
			return err
		}
		c := decodeStored(item.Value)
		c.Table, c.Key = table, item.Suffix
		if err := visit(c); err != nil {
			return err
		}
	}
	return nil
}

func decodeStored(value []byte) (c storedChange) {
	c.partition = int(binary.BigEndian.Uint32(value))
	for entry := range tablebackup.UnpackLog(value[4:]) { // put has packed exactly one, and pebble has checksums.
		c.Change, c.index, c.clock = entry.Changes[0], entry.Index, entry.Clock
	}
	return c
}
