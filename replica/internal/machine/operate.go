package machine

import (
	"cmp"
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// Operate runs an authorized operation, on any node. ctx may have no deadline.
func (m *Manager) Operate(ctx context.Context, operation tableapi.MachineOperation) error {
	t := m.host.Topology()
	record := t.Table(operation.Machine)
	if record == nil || !record.Options.StateMachine {
		return fmt.Errorf(`%w: the cluster has no state machine %.130q: "clusterkit table list" shows the machines`,
			topology.ErrNotFound, operation.Machine)
	}
	switch operation.Action {
	case tableapi.MachineSkip:
		p, err := t.FindPartition(operation.Partition)
		if err != nil {
			return err
		}
		request := newRequest(requestSkip, record, p.Index, operation.Index)
		request.AcceptLoss = operation.AcceptLoss
		return m.askPrimary(ctx, p, request)
	case tableapi.MachineRepair:
		return m.repair(ctx, record, operation.Partition, operation.From)
	default:
		return fmt.Errorf("%w: unknown operation %q", topology.ErrInvalid, operation.Action)
	}
}

// CheckPromotion implements attach.Tables.
func (m *Manager) CheckPromotion(ctx context.Context, p *topology.Partition) error {
	if p.Replica(p.Primary).HasBadData() {
		return nil
	}
	return m.askPrimary(ctx, p, peerRequest{Kind: requestPromotion, Partition: p.Index})
}

// askPrimary runs decide on the primary of a partition.
func (m *Manager) askPrimary(ctx context.Context, p *topology.Partition, request peerRequest) error {
	var outcome fsm.Outcome
	node := cmp.Or(p.Primary, m.host.ID())
	if err := m.ask(ctx, node, request, &outcome); err != nil {
		return fsm.OutcomeUnknown.Errorf("node %s has not answered (%w): try again", node, err)
	}
	if outcome.Kind.Err() == nil {
		return nil
	}
	return outcome.Kind.Errorf("%s", outcome.Reason)
}

// decide serves a requestSkip or a requestPromotion. r may be nil.
func (m *Manager) decide(ctx context.Context, r *replica, request peerRequest) fsm.Outcome {
	ctx, cancel := context.WithTimeout(ctx, 2*changeTimeout)
	defer cancel()
	t := m.host.Topology()
	isPrimary := request.Partition < len(t.Partitions) && t.Partitions[request.Partition].Primary == m.host.ID()
	var err error
	switch {
	case isPrimary && request.Kind == requestPromotion:
		err = m.checkPromotion(t.Partitions[request.Partition])
	case isPrimary && r != nil:
		err = r.skips.skip(ctx, t, request.Index, request.AcceptLoss)
	default:
		err = fmt.Errorf("%w: the partition has no primary at the moment: try again", topology.ErrUnavailable)
	}
	if err == nil {
		return fsm.Outcome{Kind: fsm.OutcomeChanged}
	}
	kind, _ := fsm.KindOf(err)
	return fsm.Outcome{Kind: cmp.Or(kind, fsm.OutcomeUnavailable), Reason: err.Error()}
}

// checkPromotion returns an error unless a machine of the primary has lost its state.
func (m *Manager) checkPromotion(p *topology.Partition) error {
	advice := "wait until its state machines have started"
	for r := range m.allReplicas {
		if r.partition != p.Index {
			continue
		}
		r.mu.Lock()
		lacksState := r.phase == PhaseCopying
		if r.faultLocked() != nil {
			advice = fmt.Sprintf("the %v has stopped: %s", r, r.leader.adviceLocked(p))
		}
		r.mu.Unlock()
		if lacksState {
			return nil
		}
	}
	return conflict("%s has lost no data, so a promotion does not help: %s", p.ID, advice)
}

func conflict(format string, args ...any) error {
	return fmt.Errorf("%w: %s", topology.ErrConflict, fmt.Sprintf(format, args...))
}
