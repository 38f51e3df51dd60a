package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Trials
//
// Suppose that an operator restores last month's backup, whose format the present build no longer opens. Publishing it
// would delete the live states. Each in-sync replica therefore first extracts its archive from the hidden log, opens
// it, and deletes it again. That may take longer than any request, so a node does it in the background, and keeps the
// result for the next request.

// trial is one node's attempt to open its archives of a restore. Closing done publishes the result.
type trial struct {
	done   chan struct{}
	result peerResponse
}

// TryRestore returns why the unfinished restore of t must not be published, or "" if its machines have opened on all
// running in-sync replicas. After an error that is not known yet, and the caller may ask again.
func (m *Manager) TryRestore(ctx context.Context, t *topology.Topology) (refusal string, err error) {
	machines := hiddenMachines(t.Restore)
	if len(machines) == 0 {
		return "", nil
	}
	partitions := make(map[string][]int)
	for _, p := range t.Partitions {
		var declared []string
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaInSync && t.Active(r.Node) {
				partitions[r.Node] = append(partitions[r.Node], p.Index)
				declared = append(declared, t.Node(r.Node).Tables...)
			}
		}
		for _, hidden := range machines {
			if hidden.Replaces != 0 && !slices.Contains(declared, hidden.Name) {
				return fmt.Sprintf("no node of %s declares the state machine %q, so none can check its replacement: "+
					`deploy the machine, or first delete it with "clusterkit table drop"`, p.ID, hidden.Name), nil
			}
		}
	}
	refusals := make([]string, len(t.Nodes))
	requests, ctx := errgroup.WithContext(ctx)
	for i, n := range t.Nodes {
		if len(partitions[n.ID]) == 0 {
			continue
		}
		requests.Go(func() error {
			request := peerRequest{Kind: requestTrial, Restore: t.Restore.ID, Partitions: partitions[n.ID]}
			var response peerResponse
			if err := m.ask(ctx, n.ID, request, &response); err != nil {
				return fmt.Errorf("node %s: %w", n.ID, err)
			}
			if response.Error == "" {
				return nil
			}
			if response.IsFinal {
				refusals[i] = response.Error
			}
			return errors.New(response.Error)
		})
	}
	err = requests.Wait()
	return cmp.Or(refusals...), err
}

func hiddenMachines(restore *topology.Restore) []topology.HiddenTable {
	isTable := func(hidden topology.HiddenTable) bool { return !hidden.Options.StateMachine }
	return slices.DeleteFunc(slices.Clone(restore.Tables), isTable)
}

// awaitTrial serves a requestTrial. It starts the trial, unless an equal request has.
func (m *Manager) awaitTrial(ctx context.Context, request peerRequest) peerResponse {
	key := fmt.Sprint(request.Restore, request.Partitions)
	stored, hasStarted := m.trials.LoadOrStore(key, &trial{done: make(chan struct{})})
	current := stored.(*trial)
	if !hasStarted {
		m.spawn(func() {
			defer close(current.done)
			nodeCtx := m.config.Router.Tasks().Context()
			if err := m.runTrial(nodeCtx, request); err != nil {
				current.result.Error = err.Error()
				current.result.IsFinal = !errors.Is(err, errLogUnreadable) && nodeCtx.Err() == nil
				if !current.result.IsFinal {
					m.trials.Delete(key)
				}
			}
		})
	}
	select {
	case <-current.done:
		return current.result
	case <-ctx.Done():
		return peerResponse{Error: ctx.Err().Error()}
	}
}

// runTrial opens one archive after another, and checks that all of them fit in the place of the live states.
func (m *Manager) runTrial(ctx context.Context, request peerRequest) error {
	defer wakeup.Signal(m.untidy)
	t := m.host.Topology()
	if t.Restore == nil || t.Restore.ID != request.Restore {
		return errLogUnreadable
	}
	var growth int64
	for _, hidden := range hiddenMachines(t.Restore) {
		restored := m.newMachine(t, surveyedMachine{record: &hidden.Table})
		for _, partition := range request.Partitions {
			r := newReplica(ctx, m, restored, partition) // It has no applier.
			bytes, err := r.temps.tryBase(&baseReader{log: &r.log})
			r.cancel()
			if err != nil {
				return fmt.Errorf("the restored %v does not open: %w", r, err)
			}
			growth += restored.installedBytes(bytes)
			if record := t.Table(hidden.Name); record != nil {
				if live := m.replicaOf(record, partition); live != nil {
					growth -= live.bytes.Load()
				}
			}
		}
	}
	if err := m.checkRoom(growth); err != nil {
		return fmt.Errorf("the restored state machines do not fit on node %s: %w", m.host.ID(), err)
	}
	return nil
}

// tryBase extracts and opens the archive in a hidden log, and returns its size.
func (t *temps) tryBase(base *baseReader) (bytes int64, err error) {
	// An upgrade during the backup leaves archives that are older than the machine.
	if err := t.machine.checkVersion(t.machine.record.Version); err != nil {
		return 0, err
	}
	temp, header, err := t.extract(base)
	defer t.remove(temp) // After a crash, the published replica or the janitor does that.
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return 0, errLogUnreadable // A follower may not have applied the last piece yet.
	}
	if bytes = header.Bytes(); err != nil || !t.machine.isDeclared() {
		return bytes, err
	}
	opened := make(chan error, 1)
	detach(func() {
		last, err := t.tryOpen(temp, &header)
		if err == nil && last != header.Index {
			err = fmt.Errorf("the snapshot was taken at command %d, but opens at %d", header.Index, last)
		}
		if err != nil {
			err = fmt.Errorf("%w: deploy a build that can open it, or restore another backup", err)
		}
		opened <- err
	})
	select {
	case err := <-opened:
		return bytes, err
	case <-time.After(t.machine.slowStepTimeout()):
		return 0, fmt.Errorf("open has not returned for %v: raise WithApplyTimeout", t.machine.slowStepTimeout())
	case <-t.ctx.Done():
		return 0, t.ctx.Err()
	}
}
