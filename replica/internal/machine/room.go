package machine

import (
	"errors"
	"fmt"
	"syscall"
)

// errNoRoom means that the node's disk cannot spare the space for a copy of a state.
var errNoRoom = errors.New("the disk has no room")

func lacksRoom(err error) bool { return errors.Is(err, errNoRoom) || errors.Is(err, syscall.ENOSPC) }

// checkRoom returns errNoRoom, with the numbers, unless the disk can take that many more bytes. It reserves nothing,
// and may wait for the disk.
func (m *Manager) checkRoom(bytes int64) error {
	if bytes <= 0 || m.config.Options.Volatile {
		return nil
	}
	if spare := m.server.Storage().MeasureSpareBytes(); bytes > spare {
		return fmt.Errorf("%w for %d bytes, and can spare %d: free some space, or add nodes",
			errNoRoom, bytes, max(spare, 0))
	}
	return nil
}

// keepRoomToOpen makes the space that the next start needs count as used.
//
// Suppose that a machine without Sync has started from 10 MB, and has grown to 300 MB. The copy in which it runs still
// has 10 MB, so the next one needs 290 MB more. Without those, it could not even open to apply a command that deletes.
func (m *Manager) keepRoomToOpen() {
	var bytes int64
	for r := range m.allReplicas {
		if !r.machine.Syncs && r.machine.isDeclared() && !m.config.Options.Volatile {
			next := r.snapshotBytes()
			r.mu.Lock()
			bytes += max(0, next-r.workBytes)
			r.mu.Unlock()
		}
	}
	m.server.Storage().SetPromisedBytes(bytes)
}

// installedBytes returns the space that a replica needs to run from a snapshot of the given size.
func (m *machine) installedBytes(snapshot int64) int64 {
	if !m.Syncs && m.isDeclared() {
		return 2 * snapshot // The machine runs in a copy.
	}
	return snapshot
}

// snapshotBytes estimates the size of the replica's next snapshot.
func (r *replica) snapshotBytes() int64 {
	if r.machine.Syncs || !r.machine.isDeclared() {
		return r.bytes.Load()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.savedBytes + r.log.volume.Bytes()
}

// splitBytes estimates the space that the replica needs for the next split. It expects nothing back from Prune, because
// many engines keep their free pages.
func (r *replica) splitBytes() int64 {
	if parent, _ := r.parent(); parent != nil && r.durableState().Partitions == 0 {
		return 2 * parent.splitBytes() // The previous split has yet to create this state.
	}
	if r.machine.Syncs {
		return r.snapshotBytes()
	}
	return 3 * r.snapshotBytes() // The child's state, the copy in which it runs, and the checkpoints of both halves.
}
