package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// sealTimeout limits each step under a seal, so that a partition which does not respond ends the seal before the
	// waiting calls reach their default timeout.
	sealTimeout = 3 * time.Second
	// concurrentTableChecks is how many sealed tables a node checks at a time. Each check takes a few round trips, and
	// the calls of all tables wait until the last one has ended.
	concurrentTableChecks = 32
	// unsealRetryInterval is the pause between two attempts to end a seal.
	unsealRetryInterval = 200 * time.Millisecond
)

// refusal is a reason why a restore can never be published.
type refusal struct{ error }

func discardedError(reason string) error {
	return fsm.OutcomeConflict.Errorf("%s; the restore was discarded, and has changed no table", reason)
}

// publish makes the hidden tables of a restore visible. If that would overwrite a write or a change of the catalog, it
// discards the restore and returns topology.ErrConflict. After any other error the restore is still unfinished.
func (m *Manager) publish(ctx context.Context, id string) error {
	// This also keeps a seal from waiting for a node that is already down or behind.
	if err := m.syncWithPrimaries(ctx); err != nil {
		return err
	}
	if m.host.Topology().PublishedRestore == id {
		return nil
	}
	if err := m.tryMachines(ctx, id); err != nil {
		return err
	}
	// Such a partition still serves reads of the old tables, but needs a commit before it can serve the restored ones.
	if count := m.host.Topology().BelowMinInSync(); count > 0 {
		return fmt.Errorf("%w: %d partitions have too few in-sync replicas to publish the restore: "+
			"start the nodes that are down, and run the restore again", topology.ErrUnavailable, count)
	}
	// The work continues if the operator's connection drops, because a seal must end.
	result := make(chan error, 1)
	tasks := m.router.Tasks()
	if !tasks.Go(func() { result <- m.publishOrUnseal(tasks.Context(), id) }) {
		return fmt.Errorf("%w: the node has stopped", topology.ErrUnavailable)
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: the node continues to publish the restore: %s", topology.ErrUnknown, ctx.Err().Error())
	}
}

// publishOrUnseal returns when the restore has no seal any more, or ctx is done.
func (m *Manager) publishOrUnseal(ctx context.Context, id string) error {
	var attempt uint64
	if restore := m.host.Topology().Restore; restore != nil {
		attempt = restore.Attempt
	}
	err := m.sealAndPublish(ctx, id, attempt)
	if err == nil {
		return nil
	}
	_, isRefused := errors.AsType[refusal](err)
	var cleanup fsm.Command = fsm.UnsealRestore{ID: id, Attempt: attempt}
	if isRefused {
		cleanup = fsm.DiscardRestore{ID: id}
	}
	for m.host.Operate(ctx, cleanup) != nil && wakeup.Sleep(ctx, unsealRetryInterval) {
	}
	if isRefused {
		return discardedError(err.Error())
	}
	return fmt.Errorf("%w: publish the restore: %s", topology.ErrUnknown, err.Error())
}

// sealAndPublish makes one attempt. After an error the restore may still be sealed.
func (m *Manager) sealAndPublish(ctx context.Context, id string, attempt uint64) error {
	sealCtx, cancel := context.WithTimeout(ctx, sealTimeout)
	defer cancel()
	if err := m.host.Operate(sealCtx, fsm.SealRestore{ID: id, Node: m.host.ID(), Attempt: attempt}); err != nil {
		return err
	}
	t := m.host.Topology()
	restore := t.Restore
	if !t.IsSealed() || restore.ID != id {
		return errors.New("the seal has ended")
	}
	if err := fsm.CheckPublication(t); err != nil {
		return refusal{err}
	}
	// Once every primary has the seal, none serves an old table while another already serves the new one.
	if err := m.syncWithPrimaries(sealCtx); err != nil {
		return err
	}
	if !restore.Overwrite {
		if err := m.checkReplacedTables(ctx, restore.Tables); err != nil {
			return err
		}
	}
	return m.host.Operate(ctx, fsm.PublishRestore{ID: id, SealedAt: restore.SealedAt})
}

// checkReplacedTables returns a refusal if one of the sealed tables that the hidden ones replace is used.
func (m *Manager) checkReplacedTables(ctx context.Context, tables []topology.HiddenTable) error {
	for group := range slices.Chunk(tables, concurrentTableChecks) {
		errs := make([]error, len(group))
		var checks sync.WaitGroup
		for i, hidden := range group {
			if hidden.Replaces != 0 {
				checks.Go(func() { errs[i] = m.checkReplacedTable(ctx, hidden) })
			}
		}
		checks.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

func (m *Manager) checkReplacedTable(ctx context.Context, hidden topology.HiddenTable) error {
	isUsed, err := m.isUsed(ctx, protocol.ReplacedTable(hidden.Storage), hidden.Options, sealTimeout)
	if isUsed {
		return refusal{fmt.Errorf("%s %q was written to during the restore: %s",
			hidden.Options.Kind(), hidden.Name, overwriteAdvice)}
	}
	return err
}
