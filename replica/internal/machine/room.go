package machine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// errNoRoom means that the node's disk cannot spare the space for a copy of a state.
var errNoRoom = errors.New("the disk has no room")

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

func (r *replica) checkRoom(bytes int64) error { return r.manager.checkRoom(bytes) }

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
	if parent, _ := r.parent(); parent != nil && r.partitions() == 0 {
		return 2 * parent.splitBytes() // The previous split has yet to create this state.
	}
	if r.machine.Syncs {
		return r.snapshotBytes()
	}
	return 3 * r.snapshotBytes() // The child's state, the copy in which it runs, and the checkpoints of both halves.
}

// checkRoomForExport is checkRoom for a snapshot that is deleted soon. A small one fits even on a disk that counts as
// full, because storage keeps some space free.
func (r *replica) checkRoomForExport() error {
	bytes := r.snapshotBytes()
	if bytes <= r.manager.server.Storage().Stats().FreeBytes/(2*concurrentSends) {
		return nil
	}
	return r.checkRoom(bytes)
}

// mayExportInPlace reports whether the replica may send its own directory. A primary leaves that to an intact follower
// if it would have to close its machine, because calls would wait.
func (r *replica) mayExportInPlace() bool {
	t, self := r.manager.host.Topology(), r.manager.host.ID()
	p := t.Partitions[r.partition]
	canSend := func(other topology.Replica) bool { return other.Node != self && other.Intact() && t.Active(other.Node) }
	return !r.machine.Syncs || p.Primary != self || !slices.ContainsFunc(p.Replicas, canSend)
}

// exportInPlace serves a request with the directory of the state itself, so that a replica can leave a full disk.
//
// Without Sync, that directory is the last checkpoint, which nothing writes to. A machine with Sync stays closed until
// the receiver is done, while its log still takes commands. If the files change early, the receiver finds a wrong
// checksum, and asks again.
func (a *applier) exportInPlace(request exportRequest) (err error) {
	if a.machine.Syncs && a.open != nil {
		if err := a.checkpointNow(); err != nil {
			request.send(savedSnapshot{err: err})
			return err
		}
		a.manager.logger.Warn("a state machine pauses to send its files, because the disk has no room for a snapshot",
			a.logAttrs()...)
		a.setPhase(PhaseOpening)
		a.close()
		err = errReplaced
	}
	own := savedSnapshot{path: a.dir.StatePath(), header: a.dir.Manifest().Header, returned: make(chan struct{})}
	if own.header.Index < request.minIndex {
		own.err = fmt.Errorf("%w for a snapshot with command %d: free some space", errNoRoom, request.minIndex)
	} else if own.header.Files == nil {
		own.header.Files, own.err = statedir.Scan(own.path)
	}
	if !request.send(own) || !a.machine.Syncs {
		return err
	}
	for a.ctx.Err() == nil && a.mayExportInPlace() {
		select {
		case <-own.returned:
			return err
		case <-time.After(monitorInterval):
		}
	}
	return err
}
