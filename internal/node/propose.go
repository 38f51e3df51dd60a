package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/internal/timelimit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// proposeTry bounds the first attempt to have a small entry committed; a leader
	// that does not answer within it may have been replaced. The bound doubles
	// with each attempt that runs into it: an entry too large to be committed
	// in time would otherwise be appended again and again, and never answered.
	proposeTry = 2 * time.Second
	// proposePause is the pause between attempts: a new leader is elected
	// within tens of milliseconds.
	proposePause = 20 * time.Millisecond
	// acksWithin bounds one entry of acknowledgements, for which others wait. Who has
	// sent them asks again before.
	acksWithin = 5 * proposeTry
)

// propose has commands committed as one entry by whoever leads, and tries until that
// is applied there, refused, or ctx ends. All attempts carry the entry's ID, so that it
// is applied once. Errors are those of package topology; what became of each command
// the outcomes say.
func (m *member) propose(ctx context.Context, cmds ...topology.Command) (topology.Result, error) {
	e := topology.Entry{ID: rand.Text(), Commands: cmds}
	hint := ""
	var unknown, said error // of an earlier attempt, which the last one must not hide
	within := timelimit.Within(proposeTry, payload(e))
	for {
		began := time.Now()
		out, err := m.proposeOnce(ctx, e, hint, within)
		switch {
		case errors.Is(err, topology.ErrUnknown):
			unknown = err
		case final(err):
			return out, err
		case !errors.Is(err, topology.ErrUnavailable):
			said = err
		}
		if time.Since(began) >= within {
			within *= 2
		}
		elsewhere, ok := errors.AsType[*topology.NotLeaderError](err)
		if ok && elsewhere.Leader != "" && elsewhere.Leader != hint {
			hint = elsewhere.Leader
			continue
		}
		hint = ""
		if !wakeup.Sleep(ctx, proposePause) {
			if said != nil {
				err = said // why the leader did not do it says more than that time was up
			}
			if unknown != nil {
				return out, fmt.Errorf("%w: %w: %v; last: %v", topology.ErrUnknown, ctx.Err(), unknown, err)
			}
			return out, fmt.Errorf("%w: %w: %v", topology.ErrUnavailable, ctx.Err(), err)
		}
	}
}

// final reports whether an answer to a proposal is a decision, which asking again does not change.
func final(answer error) bool {
	return answer == nil || errors.Is(answer, topology.ErrInvalid) || errors.Is(answer, topology.ErrConflict)
}

// payload is about how many bytes an entry has beyond those that each one has.
func payload(e topology.Entry) (bytes int) {
	for _, cmd := range e.Commands {
		if put, ok := cmd.(topology.PutData); ok {
			bytes += len(put.Value)
		}
	}
	return bytes
}

// proposeOnce asks the node at hint, or whoever may lead, once.
func (m *member) proposeOnce(ctx context.Context, e topology.Entry, hint string,
	within time.Duration) (topology.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	if hint == "" {
		if _, leading := m.store.Leading(); leading {
			return m.Propose(ctx, e)
		}
		if _, hint = m.store.Leader(); hint == "" {
			hint = m.anyMember()
		}
	}
	if hint == "" || hint == m.record.RaftAddr {
		return topology.Result{}, &topology.NotLeaderError{}
	}
	out, err := m.client.Propose(ctx, hint, e)
	_, leader := m.store.Leader()
	if by := checkAnswerer(err, hint, leader); by != nil {
		return topology.Result{}, by
	}
	return out, err
}

// checkAnswerer says why an answer to a proposal counts for nothing, or returns nil: who was
// asked in the leader's place passes on who leads, and decides nothing. Who does not know
// the leader, as a node that joins, has to believe whom it asks.
func checkAnswerer(answer error, from, leader string) error {
	if !final(answer) || leader == "" || from == leader {
		return nil
	}
	return topology.OutcomeUnknown.Errorf("%s has answered in the place of the leader, which is %s", from, leader)
}

// anyMember returns the cluster port of some live member: a node that is not
// part of Raft yet asks it for the leader. Successive calls take turns.
func (m *member) anyMember() string {
	var addrs []string
	for _, known := range m.gossip.Members() {
		if known.State == topology.MemberAlive && known.UUID != m.record.UUID {
			addrs = append(addrs, known.RaftAddr)
		}
	}
	if len(addrs) == 0 {
		return ""
	}
	return addrs[m.roundRobin.Add(1)%uint64(len(addrs))]
}

var (
	_ peer.Handler = (*member)(nil)
	_ hooks.Acker  = (*member)(nil)
)

// Propose commits another node's entry, or this node's own, on the leader.
// Nodes may speak for themselves only: register, acknowledge, report their shutdown. An entry
// without commands is not committed: it has this node plan at once.
func (m *member) Propose(ctx context.Context, e topology.Entry) (topology.Result, error) {
	if _, leading := m.store.Leading(); !leading {
		_, addr := m.store.Leader()
		return topology.Result{}, &topology.NotLeaderError{Leader: addr}
	}
	if len(e.Commands) == 0 {
		m.loop.Now()
		return topology.Result{}, nil
	}
	by, foreign := peer.CallerOf(ctx)
	e.Commands = slices.Clone(e.Commands) // an attempt leaves its caller's as they are
	for i, cmd := range e.Commands {
		var err error
		if foreign {
			err = m.admit(ctx, by, cmd)
		} else {
			err = m.permit(cmd)
		}
		if err != nil {
			return topology.Result{}, err
		}
		if a, ok := cmd.(topology.ExpectRestart); ok && a.TTL > 0 {
			decided, err := m.approveRestart(ctx, a)
			if err != nil {
				return topology.Result{}, err
			}
			defer decided()
			a.Anyway = false
			e.Commands[i] = a
		}
		if s, ok := cmd.(topology.Split); ok && s.Count > len(m.store.Topology().Partitions) {
			if s.Able, err = m.canSplit(ctx); err != nil {
				return topology.Result{}, err
			}
			e.Commands[i] = s
		}
	}
	if onlyAcks(e.Commands) {
		return topology.Result{}, m.acks.send(ctx, e.Commands) // what they change the topology tells
	}
	if before, ok := m.receipt(e.ID); ok {
		return before, nil
	}
	res, err := m.commit(ctx, e)
	if before, ok := m.receipt(e.ID); ok && err == nil && !res.Changed() {
		return before, nil
	}
	return res, err
}

// commit commits an entry on the leader.
func (m *member) commit(ctx context.Context, e topology.Entry) (topology.Result, error) {
	e.At = time.Now().UnixMilli()
	return m.store.Commit(ctx, e)
}

// commitAcks commits acknowledgements of several nodes: that one of them gives up
// does not end it.
func (m *member) commitAcks(cmds []topology.Command) error {
	ctx, cancel := context.WithTimeout(m.ctx, acksWithin)
	defer cancel()
	_, err := m.commit(ctx, topology.Entry{Commands: cmds})
	return err
}

// receipt returns the result of an entry that has changed something by an earlier
// attempt, whose answer was lost.
func (m *member) receipt(id string) (topology.Result, bool) {
	receipt, ok := m.store.Topology().Receipt(id)
	return topology.Result{Index: receipt.Index,
		Outcomes: []topology.Outcome{{Kind: topology.OutcomeChanged}}}, ok && receipt.Changed
}

// admit is permit for another node. One that registers must be found at its cluster
// port, which counts for more than what gossip says of a node that it has heard of.
func (m *member) admit(ctx context.Context, by peer.Caller, cmd topology.Command) error {
	if err := m.authorize(ctx, by, cmd); err != nil {
		return err
	}
	err := m.permit(cmd)
	join, ok := cmd.(topology.RegisterNode)
	if !ok || err != nil && !errors.Is(err, rebalance.ErrNotSeen) {
		return err
	}
	if back := m.callBack(ctx, join.Node); back != nil {
		return cmp.Or(err, back)
	}
	if err != nil && m.gossip.Found(join.Node.Member()) {
		err = m.permit(cmd)
	}
	return err
}

// permit says whether a node may ask for the command.
func (m *member) permit(cmd topology.Command) error {
	switch cmd := cmd.(type) {
	case topology.Ack, topology.TellPositions, topology.MarkReplica, topology.ResetReplica, topology.ExpectRestart,
		topology.SetIntent, topology.SetWeight, topology.RemoveNode, topology.ResumeMoves,
		topology.PutData, topology.DeleteData, topology.Configure, topology.Split:
		return nil
	case topology.PromoteReplica:
		if cmd.Node != "" {
			return nil
		}
	case topology.PauseMoves:
		if cmd.Pause.Reason == topology.PauseOperator {
			return nil
		}
	case topology.MoveStart:
		if cmd.Reason == topology.ReasonManual {
			return nil
		}
	case topology.FailNode:
		if cmd.Reason == topology.DownStopped {
			return nil
		}
	case topology.RegisterNode:
		err := rebalance.Admit(m.store.Topology(), m.gossip.Members(), cmd.Node)
		used, ok := errors.AsType[rebalance.InUse](err)
		switch {
		case ok:
			if m.leases.Of(used.By).Renewing {
				return topology.OutcomeConflict.Errorf("%w", err)
			}
			return fmt.Errorf("%w: %w", rebalance.ErrNotOver, err)
		case errors.Is(err, rebalance.ErrNotSeen):
			// It was heard here, after a cut for instance: gossip by itself may
			// take ten seconds to find it again.
			m.gossip.Look()
			return fmt.Errorf("%w at GossipAddr %s: is that open to all nodes, by UDP and by TCP?", err,
				cmd.Node.GossipAddr)
		case err == nil:
			return nil
		}
		return topology.OutcomeInvalid.Errorf("%w", err)
	}
	return topology.OutcomeInvalid.Errorf("only the leader plans %T", cmd)
}

// Crash takes note of another node's evidence.
func (m *member) Crash(ctx context.Context, c topology.Crash) error {
	if by, foreign := peer.CallerOf(ctx); foreign {
		if err := m.speaks(by, c.Witness); err != nil {
			return err
		}
	}
	m.gossip.Report(c)
	return nil
}

// Ack has an acknowledgement of this node's hooks committed. A role is given up
// when the writes under it have ended.
func (m *member) Ack(ctx context.Context, a topology.Ack) error {
	if a.Step == topology.AckRevoked {
		m.drain(ctx, a)
	}
	_, err := m.propose(ctx, a)
	return err
}

// Identity says who this node is.
func (m *member) Identity() peer.Identity {
	return peer.Identity{
		NodeID: m.record.ID, UUID: m.record.UUID, Incarnation: m.record.Incarnation, GossipAddr: m.record.GossipAddr,
		Splits: m.splits(),
	}
}
