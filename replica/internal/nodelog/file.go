package nodelog

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// OpenFile opens the log that a file of a disk has, or makes one with room for size
// bytes, which takes as long as writing them. One that is there keeps its size. With a
// size of 0 it must be there: else ErrDamaged. See Create and Open.
func OpenFile(d disk.Disk, name string, size int64, held Held) (*Log, map[int]*replog.Log, error) {
	f, err := d.Open(name)
	if err != nil {
		return nil, nil, fmt.Errorf("open the node's log: %w", err)
	}
	l, partitions, found, err := Open(f, held)
	if err == nil && !found && size == 0 {
		err = fmt.Errorf("%w: it was there before, and is gone or empty", ErrDamaged)
	} else if err == nil && !found {
		if err = disk.Fill(f, size); err == nil {
			l, err = Create(f, size, held)
		}
	} else if err == nil {
		err = f.Sync() // what a process has left counts as stored, and a power cut must not take it
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("open the node's log: %w", err), f.Close())
	}
	return l, partitions, nil
}

// Close closes the log's file. Run must have returned.
func (l *Log) Close() error { return l.ring.f.Close() }
