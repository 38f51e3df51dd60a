package machine

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// Directories
//
//	DataDir/machines/ledger-5b1f03c2a9e47d60/3/         the replica of partition 3; see package statedir
//	DataDir/machines/ledger-5b1f03c2a9e47d60/split-19/  the first state of partition 19, until that takes it over
//
// Suppose that partition 3 moves away. The engine deletes its log only when the cluster can spare the replica, and the
// monitor then retires the machine's replica and deletes its directory. If the node crashes in between, the janitor
// finds the directory after the restart. It needs the same proof: the engine has no replica, and the cluster has
// assigned none to this running node. It deletes a whole machine only if the topology records its drop.

// The janitor pauses for janitorPauseFactor times as long as it has worked, within these limits.
const (
	minJanitorPause    = time.Second
	maxJanitorPause    = 30 * time.Second
	janitorPauseFactor = 100
)

// retire ends a replica that has left the registry, and deletes its directory. It does not block.
func (m *Manager) retire(ctx context.Context, r *replica) {
	path := r.machine.replicaPath(r.partition)
	r.cancel()
	isClaimed := m.claims.claim(path)
	m.spawn(func() {
		deadline, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		r.awaitEnd(deadline)
		for r.awaitsRead.Load() { // The read may still open files.
			if !wakeup.Sleep(ctx, accessTimeout) {
				return
			}
		}
		if isClaimed { // Otherwise the janitor is looking at the directory, and deletes it in a later round.
			m.remove(path, r.partition)
			m.claims.release(path)
		}
		m.wakeMonitor()
		wakeup.Signal(m.untidy)
	})
}

func (m *Manager) remove(path string, partition int) {
	err := m.keepIfLastCopy(path, partition)
	if err == nil {
		err = statedir.Remove(path)
	}
	if err != nil {
		m.logger.Warn("deleting the directory of a state machine failed", "path", path, "error", err)
	}
}

// runJanitor measures the directories of the replicas, and deletes those that no replica needs.
func (m *Manager) runJanitor(ctx context.Context) {
	for wakeup.Wait(ctx, m.untidy) {
		started := time.Now()
		for r := range m.allReplicas {
			r.bytes.Store(statedir.Size(r.machine.replicaPath(r.partition)))
		}
		m.findSetAside()
		hasDirs, err := m.tidy()
		if err != nil {
			m.logger.Warn("listing the directories of state machines failed", "error", err)
		}
		if hasDirs || len(*m.registry.Load()) > 0 {
			wakeup.Signal(m.untidy)
		}
		wakeup.Sleep(ctx, min(max(minJanitorPause, janitorPauseFactor*time.Since(started)), maxJanitorPause))
	}
}

// tidy deletes what no replica needs, and reports whether the node has any machine's directory.
func (m *Manager) tidy() (hasDirs bool, err error) {
	root := Dir(m.config.Options.DataDir)
	machines, err := os.ReadDir(root)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	for _, machine := range machines {
		path := filepath.Join(root, machine.Name())
		entries, readErr := os.ReadDir(path)
		err = errors.Join(err, readErr)
		for _, entry := range entries {
			m.tidyEntry(machine.Name(), filepath.Join(path, entry.Name()))
		}
		if len(entries) == 0 && wasDropped(m.host.Topology(), machine.Name()) {
			_ = os.Remove(path) // It fails if a new machine with that name has just started to use it.
		}
	}
	return len(machines) > 0, err
}

// tidyEntry deletes the directory of a replica or a handoff, unless something may need it.
func (m *Manager) tidyEntry(machineDir, path string) {
	name := filepath.Base(path)
	number, isHandoff := strings.CutPrefix(name, handoffPrefix)
	partition, err := strconv.Atoi(number)
	if statedir.IsTrash(name) {
		_ = os.RemoveAll(path) // Another goroutine may be deleting it too. The next round sees what is left.
	}
	if err != nil || partition < 0 {
		return
	}
	replicaPath := filepath.Join(filepath.Dir(path), number)
	if !m.isUnneeded(machineDir, partition, isHandoff) || !m.claims.claim(replicaPath) {
		return
	}
	defer m.claims.release(replicaPath)
	if m.isUnneeded(machineDir, partition, isHandoff) { // From the claim on, no replica can start.
		m.remove(path, partition)
	}
}

func (m *Manager) isUnneeded(machineDir string, partition int, isHandoff bool) (isUnneeded bool) {
	for storage, g := range *m.registry.Load() {
		if r := g.replicas[partition]; r != nil && strings.HasSuffix(machineDir, dirSuffix(storage)) {
			return isHandoff && r.durableState().Partitions != 0
		}
	}
	self := m.host.ID()
	m.server.Inspect(func(e *engine.Engine) {
		t := e.Replication.Topology()
		if t == nil || e.Replication.IsSplitting() {
			return
		}
		if wasDropped(t, machineDir) {
			isUnneeded = true
			return
		}
		_, hasLog := e.Replication.Span(partition)
		isUnneeded = !hasLog && t.Active(self) && partition < len(t.Partitions) &&
			t.Partitions[partition].Replica(self) == nil && t.Partitions[partition].Absentee(self) == nil
	})
	return isUnneeded
}

// wasDropped reports whether a directory belongs to a machine that was dropped or restored, and not created again.
func wasDropped(t *topology.Topology, machineDir string) bool {
	isRecorded := func(record *topology.Table) bool {
		return record.Options.StateMachine && strings.HasSuffix(machineDir, dirSuffix(record.StorageName()))
	}
	isDrop := func(drop topology.DroppedTable) bool { return strings.HasSuffix(machineDir, dirSuffix(drop.Name)) }
	return !slices.ContainsFunc(t.Tables, isRecorded) && slices.ContainsFunc(t.DroppedTables, isDrop)
}
