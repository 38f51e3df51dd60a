package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// Repairs
//
// Suppose that three replicas have three states, and that an operator chooses the one on node-1:
//
//  1. Node-1 takes a checkpoint, so that it never replays the commands that have led there.
//  2. The others replace their states by its snapshot, and set their own aside. They serve until it has opened.
//  3. All forget their differences. The primary trims the log, so that a new replica copies instead of replaying.
//
// The snapshot carries node-1's own record of a difference, so health reports an unfinished repair.

// repair repairs one partition from a node. Without a partitionID, it repairs those of the node in which any replica
// differs. The work outlasts ctx, because a large state needs longer than a client waits.
func (m *Manager) repair(ctx context.Context, record *topology.Table, partitionID, source string) error {
	t := m.host.Topology()
	partitions := slices.Clone(t.Partitions)
	if partitionID != "" {
		p, err := t.FindPartition(partitionID)
		if err != nil {
			return err
		}
		partitions = []*topology.Partition{p}
	}
	partitions = slices.DeleteFunc(partitions, func(p *topology.Partition) bool { return p.Replica(source) == nil })
	if len(partitions) == 0 || !t.Active(source) {
		return conflict("node %.80q runs no such replica: name a node whose state is right", source)
	}
	tasks, result := m.config.Router.Tasks(), make(chan error, 1)
	hasStarted := tasks.Go(func() {
		var failures error
		for _, p := range partitions {
			if err := m.repairPartition(tasks.Context(), record, p.Index, source, partitionID != ""); err != nil {
				m.logger.Warn("repairing a state machine failed",
					"machine", record.Name, "partition", p.Index, "error", err)
				failures = errors.Join(failures, conflict("%s is not repaired: %v", p.ID, err))
			}
		}
		result <- failures
	})
	if !hasStarted {
		return tasks.Err()
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return fmt.Errorf(`%w: the repair continues: watch "clusterkit status"`, topology.ErrUnknown)
	}
}

// repairPartition does nothing if no replica is known to differ, unless the operator has named the partition.
func (m *Manager) repairPartition(
	ctx context.Context, record *topology.Table, partition int, source string, isNamed bool,
) error {
	t := m.host.Topology()
	targets := sources(t, partition, source)
	nodes := append([]string{source}, targets...)
	in := m.inspect(ctx, record, partition, nodes)
	defer in.close()
	differs := func(node string) bool { return in.answers[node].Checks.Differs() }
	switch {
	case in.err() != nil || (!isNamed && !slices.ContainsFunc(nodes, differs)):
		return in.err()
	case differs(source) && len(nodes) < len(t.Partitions[partition].Replicas):
		return errors.New("a replica is down, and would keep another state unnoticed: start or remove its node")
	}
	if in.instruct(instruction{Kind: requestCheckpoint, Index: in.highestIndex()}, source); in.err() != nil {
		return in.err()
	}
	if in.instruct(instruction{Kind: requestReplacement, Source: source}, targets...); in.err() != nil {
		return in.err()
	}
	in.instruct(instruction{Kind: requestRepaired, Index: in.highestIndex()}, nodes...)
	return in.err()
}

// becomeSource makes the state up to a command final. A target with another binary is then compared with it.
func (in *inspected) becomeSource(ctx context.Context, index uint64) error {
	if err := in.checkpointThrough(ctx, index); err != nil {
		return err
	}
	in.replica.comparer.isRepairSource.Store(true)
	return in.replica.comparer.recordChecks(func(checks *verdict.Checks) {
		checks.Standing, checks.NeedsRepair, checks.ChecksumDiffers = verdict.Trusted, checks.Difference(), ""
	})
}

// checkpointThrough waits for a regular checkpoint that has a command.
func (in *inspected) checkpointThrough(ctx context.Context, index uint64) error {
	r := in.replica
	r.update(func() { r.comparer.wantedCheckpoint = index })
	defer r.update(func() { r.comparer.wantedCheckpoint = 0 })
	wakeup.Signal(r.wake)
	var works bool
	hasEnded := poll(ctx, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		works = r.faultLocked() == nil && r.saver.failure == nil && r.phase != PhaseCopying && r.machine.isDeclared()
		return !works || r.synced >= index
	})
	switch {
	case !works:
		return errors.New(`its machine has stopped or cannot save: see "clusterkit status"`)
	case !hasEnded:
		return ctx.Err()
	}
	return nil
}

// replaceFrom replaces the state by a node's snapshot. The answer has the last command of the old state.
func (in *inspected) replaceFrom(ctx context.Context, source string) error {
	// Only what is on disk can be set aside. A replica that cannot save is replaced all the same.
	_ = in.checkpointThrough(ctx, in.replica.status().Applied)
	return in.replica.copier.replace(ctx, source, func(a *applier) error {
		in.answer.Index = a.last
		return a.setAside("an operator has repaired the replica from " + source)
	})
}

// finishRepair forgets all differences, also those that the results up to a command are still going to show.
func (in *inspected) finishRepair(ctx context.Context, index uint64) error {
	var err error
	busy := in.replica.runErrand(ctx, func(a *applier) error {
		if a.hasState() {
			err = a.amendHeader(func(header *statedir.Header) {
				header.Checks.NeedsRepair = ""
				header.Checks.RepairedAt, header.StopChecksum = index, 0
			})
		}
		return nil
	})
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	// The primary keeps trying to trim after the timeout.
	poll(ctx, func() bool { return index == 0 || in.replica.status().Floor != 0 })
	return errors.Join(busy, err)
}
