package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Backups
//
// Suppose that the primary has acknowledged command 900 when a backup reaches its partition. Export catches up as a
// read does, and takes a snapshot while commands continue. That may have command 903 too, so Export opens it to find
// out. A restored log continues from exactly that index.
//
// A machine that the program does not declare cannot be opened. Its directory still serves as the snapshot if no
// command follows it in the log. That is the case after "clusterkit restore --as", which must not break later backups.

// Export returns a snapshot of a machine for a backup. This node must be the partition's primary in the given epoch, as
// for CatchUp, and the caller must check afterwards that it still is. The snapshot has every command that was
// acknowledged before the call, and the Index of its header is exactly its last one.
//
// Export waits for a replica that is not ready, and may take as long in all as opening the machine may. After
// ErrChanged, the caller should start again.
func (m *Manager) Export(ctx context.Context, name string, partition int, epoch uint64) (export *Export, err error) {
	limit := slowStepFactor * cmp.Or(m.config.Declared[name], &undeclared).ApplyTimeout
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	poll(ctx, func() bool {
		export, err = m.tryExport(ctx, name, partition, epoch)
		return !isNotReady(err)
	})
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("%w; there is no snapshot after %v: if the machine needs longer, raise its "+
			"WithApplyTimeout", err, limit)
	}
	return export, err
}

func (m *Manager) tryExport(ctx context.Context, name string, partition int, epoch uint64) (*Export, error) {
	r, applied, err := m.exportSource(ctx, name, partition, epoch)
	if err != nil {
		return nil, err
	}
	export, err := r.takeExport(ctx, exportRequest{minIndex: applied, isExact: true})
	if err != nil && r.ctx.Err() != nil {
		return nil, ErrChanged
	} else if err != nil {
		return nil, fmt.Errorf("take a snapshot of the %v: %w", r, err)
	}
	return export, nil
}

// exportSource returns the local replica, and a command that its snapshot must have.
func (m *Manager) exportSource(
	ctx context.Context, name string, partition int, epoch uint64,
) (*replica, uint64, error) {
	t := m.host.Topology()
	if record := t.Table(name); record != nil && record.Options.StateMachine && m.config.Declared[name] == nil {
		if t.Partitions[partition].Epoch != epoch {
			return nil, 0, ErrChanged
		}
		if r := m.replicaOf(record, partition); r != nil {
			return r, 0, nil // See localLog.requireEndAt.
		}
		return nil, 0, notReadyError{errors.New("the node has not started its replica")}
	}
	view, err := m.CatchUp(ctx, name, partition, epoch)
	if err != nil {
		return nil, 0, err
	}
	r := view.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.instance != view.instance {
		return nil, 0, ErrChanged
	}
	return r, r.applied, nil
}

// requireEndAt returns an error unless index is the last command that the partition has ever had. The directory of
// an undeclared machine then has exactly the commands up to it. It may be called concurrently with the applier.
func (l *localLog) requireEndAt(index uint64) error {
	var hasLater bool
	view, err := l.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
		if hasLater, err = log.HasCommandAfter(iterator, index); hasLater || err != nil {
			return err
		}
		hasLater, err = log.WasDiscarded(iterator, index+1, math.MaxUint64)
		return err
	})
	switch {
	case errors.Is(err, errLogUnreadable) || (err == nil && !view.IsOpenPrimary):
		return notReadyError{errLogUnreadable}
	case err == nil && hasLater:
		return errors.New("the node's program does not declare the machine, and so cannot apply its last commands: " +
			`deploy the machine there, or remove it with "clusterkit table drop"`)
	}
	return err
}

// EmptyArchive returns the archive of any machine that has had no command, in a cluster with that many partitions.
func (m *Manager) EmptyArchive(partitions int) []byte {
	return statedir.EncodeHeader(statedir.Header{State: statedir.State{Partitions: partitions}})
}

// CheckReplayed returns an error unless a restore may store a command of a backup in the log of a hidden machine. The
// replicas read the command only after the publication, when a fault would stop the machine.
func (m *Manager) CheckReplayed(hidden *topology.Table, stored []byte) error {
	command, err := format.DecodeCommand(0, stored)
	switch {
	case err != nil || (!command.IsProposed() && command.Kind != protocol.LogUpgrade):
		return errors.New("it is malformed")
	case command.Partitions != hidden.Partitions:
		return fmt.Errorf("it is for %d partitions, and the cluster has %d", command.Partitions, hidden.Partitions)
	case command.Version > hidden.Version:
		return fmt.Errorf("it is for version %d, and the restored machine has version %d",
			command.Version, hidden.Version)
	}
	return nil
}

// LacksPrune reports whether the program declares a state machine with that name which has no Prune method.
func (m *Manager) LacksPrune(name string) bool {
	declared := m.config.Declared[name]
	return declared != nil && !declared.Prunes
}
