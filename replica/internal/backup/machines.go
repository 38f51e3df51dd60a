package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// State machines
//
// Suppose that a backup has the machine "ledger" in 4 archives, and that the target has 8 partitions. A restore cannot
// sort the keys into partitions, because only the application can read an archive. It writes archive 1 into the hidden
// logs of partitions 1 and 5 instead, as ordinary replicated writes. After the publication, each replica extracts the
// archive from its own log, and calls Prune to drop the other partition's keys.
//
// Two archives cannot be merged, so the number of partitions must be a multiple of that in the backup.
//
// A restore to a point in time also has the commands that followed each archive. It writes them into the same hidden
// log, under their original indexes. After the publication, a replica applies them as it would after a restart. Only
// the partition that has logged a command can apply it, so such a restore needs the same number of partitions.

// maxTrialFailures is how often one request asks again if a node does not respond, or lacks a piece of an archive.
const maxTrialFailures = 25

// compareMachines gives the order of the passes. A machine that is created during the backup comes last, so the walk
// does not miss it.
func compareMachines(a, b tablebackup.Machine) int {
	return cmp.Or(cmp.Compare(a.Created, b.Created), cmp.Compare(a.Name, b.Name))
}

// isAhead reports whether a record belongs to a state machine that the walk has not reached.
func (w *walk) isAhead(record *topology.Table) bool {
	return record.Options.StateMachine && compareMachines(tablebackup.MachineOf(record), w.Machine) > 0
}

// startNextMachine begins the next pass of a walk that has finished one. The walk stays done if no machine is left.
func (w *walk) startNextMachine(t *topology.Topology) {
	var next tablebackup.Machine
	for _, record := range t.Tables {
		machine := tablebackup.MachineOf(record)
		if w.isAhead(record) && (next.Name == "" || compareMachines(machine, next) < 0) {
			next = machine
		}
	}
	if next.Name != "" {
		w.Machine, w.Count, w.Next, w.Version = next, len(t.Partitions), 0, t.Version
	}
}

// currentGap returns the gap of the current machine. It adds one with the given reason if there is none.
func (w *walk) currentGap(reason string) *tablebackup.Gap {
	if len(w.Gaps) == 0 || w.Gaps[len(w.Gaps)-1].Machine != w.Machine {
		w.Gaps = append(w.Gaps, tablebackup.Gap{Machine: w.Machine, Reason: fmt.Sprintf("%.1000s", reason)})
	}
	return &w.Gaps[len(w.Gaps)-1]
}

// tryMachines returns nil when the nodes have opened the machines of a restore. If one cannot, it discards the restore.
func (m *Manager) tryMachines(ctx context.Context, id string) error {
	waitCtx, cancel := context.WithTimeout(ctx, chunkTimeout)
	defer cancel()
	for failures := 0; ; failures++ {
		t, err := m.topologyWithRestore(ctx, id)
		if err != nil {
			return err
		}
		var reason string
		if conflict := fsm.CheckPublication(t); conflict != nil {
			reason = conflict.Error()
		} else {
			reason, err = m.machines.TryRestore(waitCtx, t)
		}
		switch {
		case reason != "":
			return cmp.Or(m.host.Operate(ctx, fsm.DiscardRestore{ID: id}), discardedError(reason))
		case err == nil:
			return nil
		case waitCtx.Err() != nil:
			return fmt.Errorf("%w: %s", topology.ErrUnavailable, tablebackup.StillOpening)
		case failures == maxTrialFailures || !wakeup.Sleep(ctx, unsealRetryInterval):
			return outcome.Wrap(topology.ErrUnavailable, fmt.Errorf("check the restored state machines: %w", err))
		}
	}
}

// checkLayout returns an error unless every partition of t finds all its keys in one archive of a machine, and can drop
// the others. hash is that of the backup.
func checkLayout(t *topology.Topology, machine tablebackup.TableSummary, hash string, lacksPrune bool) error {
	const orSkip = "or select the other tables with --table"
	count := len(t.Partitions)
	switch {
	case hash != t.Hash:
		return fmt.Errorf("the backup has placed the keys of state machine %q with the hash %q, and this cluster "+
			"uses %q: restore into a cluster with the same hash, %s", machine.Name, hash, t.Hash, orSkip)
	case machine.Commands > 0 && (count != machine.Partitions || count != machine.FirstPartitions):
		return fmt.Errorf("state machine %q has %d partitions in the backup, and this cluster has %d: its commands "+
			"cannot move to other partitions, so restore into a cluster with exactly %[2]d partitions, %[4]s",
			machine.Name, machine.FirstPartitions, count, orSkip)
	case machine.Partitions <= 0 || count%machine.Partitions != 0:
		return fmt.Errorf("state machine %q has %d partitions in the backup, and this cluster has %d: its states "+
			"cannot be merged, so restore into a cluster with %[2]d partitions or a multiple of that, %[4]s",
			machine.Name, machine.Partitions, count, orSkip)
	case lacksPrune && count != machine.FirstPartitions:
		return fmt.Errorf("state machine %q has %d partitions in the backup, and this cluster has %d: give it a Prune "+
			"method, restore into a cluster with %[2]d partitions, %[4]s",
			machine.Name, machine.FirstPartitions, count, orSkip)
	}
	return nil
}

// writeArchives stores the pieces of archives and the commands among the parts in the hidden logs. It first checks all
// of them.
func (m *Manager) writeArchives(ctx context.Context, restore *topology.Restore, parts []tablebackup.Part) error {
	var pieces []tablebackup.Part
	for _, part := range parts {
		if len(part.Archive) == 0 && len(part.Commands) == 0 {
			continue
		}
		snapshot := part.Snapshot
		hidden := router.HiddenTable(restore, snapshot.Machine.Name)
		if hidden == nil || !hidden.Options.StateMachine {
			return fmt.Errorf("%w: the restore has no state machine %.130q", tableerr.ErrInvalid, snapshot.Machine.Name)
		}
		isInRange := 0 <= snapshot.Partition && snapshot.Partition < snapshot.Count
		if !isInRange || hidden.Partitions%snapshot.Count != 0 || len(part.Archive) > protocol.MaxValueBytes {
			return fmt.Errorf("%w: a piece of state machine %q is malformed: restore another copy",
				tableerr.ErrInvalid, hidden.Name)
		}
		if err := m.checkCommands(restore, hidden, part); err != nil {
			return fmt.Errorf("%w: state machine %q in %s: %w: restore another copy",
				tableerr.ErrInvalid, hidden.Name, topology.PartitionID(snapshot.Partition), err)
		}
		pieces = append(pieces, part)
	}
	for _, piece := range pieces {
		if err := m.writePiece(ctx, router.HiddenTable(restore, piece.Snapshot.Machine.Name), piece); err != nil {
			return err
		}
	}
	return nil
}

// checkCommands returns an error if a part has commands that the restored machine could not apply.
func (m *Manager) checkCommands(restore *topology.Restore, hidden *topology.HiddenTable, part tablebackup.Part) error {
	if len(part.Commands) == 0 {
		return nil
	}
	if part.Snapshot.Count != hidden.Partitions {
		return fmt.Errorf("the commands are for %d partitions, and the cluster has %d",
			part.Snapshot.Count, hidden.Partitions)
	}
	err := part.CheckCommands(part.Snapshot.Index, func(index uint64, stored []byte) error {
		if index >= restore.Revision { // A new command could get the same index, or a lower one.
			return errors.New("its index is above the highest revision of the backup")
		}
		return m.machines.CheckReplayed(&hidden.Table, stored)
	})
	if err != nil {
		return err
	}
	if invalid := m.newLogWrite(hidden, part).Validate(); invalid != nil {
		return invalid
	}
	return nil
}

// newLogWrite returns the request that stores the piece of an archive in a part, or its commands.
func (m *Manager) newLogWrite(hidden *topology.HiddenTable, part tablebackup.Part) *protocol.Request {
	change := protocol.LogChange{Kind: protocol.LogBase, Index: part.Offset, Data: part.Archive}
	if len(part.Commands) > 0 {
		change = protocol.LogChange{Kind: protocol.LogReplay, Data: part.Commands}
	}
	return &protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Scope: protocol.Key{Table: hidden.Storage}, Calls: []protocol.Call{{ID: m.router.NewCallID()}}, Log: change,
	}}
}

// writePiece stores a part in each partition that starts from its archive.
func (m *Manager) writePiece(ctx context.Context, hidden *topology.HiddenTable, piece tablebackup.Part) error {
	for partition := piece.Snapshot.Partition; partition < hidden.Partitions; partition += piece.Snapshot.Count {
		shard := router.Shard{Partition: partition, Count: hidden.Partitions}
		_, err := m.send(ctx, shard, m.newLogWrite(hidden, piece))
		if errors.Is(err, tableerr.ErrSplit) {
			return fsm.OutcomeConflict.Errorf("the partitions were split during the restore of state machine %q: "+
				"restore again", hidden.Name)
		} else if err != nil {
			return fmt.Errorf("restore state machine %q in %s: %w", hidden.Name, topology.PartitionID(partition), err)
		}
	}
	return nil
}
