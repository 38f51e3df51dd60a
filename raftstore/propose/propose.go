// Package propose carries a command from any node into the Raft log. It is not public API.
//
// Suppose that an operator asks node-2 to drain node-3, and that node-1 leads. The [Proposer] of node-2 sends the
// command to node-1, and repeats it if the leader changes. The [Committer] of node-1 checks it with package admission,
// and commits it once. Acknowledgements are many and small, so an [Outbox] first collects them into one proposal.
package propose

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/mesh"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// AttemptTimeout limits the first attempt to commit a small entry. A leader that takes longer may
	// have been replaced. The timeout doubles each time it expires. Otherwise an entry that is too
	// large to commit in time would be appended again and again.
	AttemptTimeout = 2 * time.Second
	// RetryInterval is the least delay between attempts. An election takes tens of milliseconds.
	RetryInterval = 20 * time.Millisecond
	// maxProposeBackoff limits the further delay after repeated failures; see awaitRetry.
	maxProposeBackoff = 500 * time.Millisecond
)

// Proposer sends this node's commands to the leader.
// Set the exported fields before the first call. Its methods are safe for concurrent use.
type Proposer struct {
	Self      *topology.Node
	Store     *raftstore.Store
	Client    *peer.Client
	Peers     *mesh.Directory
	Committer *Committer // takes the proposals while this node leads
	Search    LeaderSearch
	// Writes wait for a revocation, so it never shares a proposal with copies, which the leader may delay.
	CopyAcks, RevokeAcks *Outbox
}

// Propose commits the commands as one log entry through the current leader. It retries until the
// leader has applied or rejected the entry, or ctx is done. All attempts carry the same entry ID, so
// the entry takes effect at most once. The result holds the outcome of each command.
//
// When ctx is done, Propose returns topology.ErrUnknown if any attempt may have been committed,
// and topology.ErrUnavailable otherwise.
func (p *Proposer) Propose(ctx context.Context, cmds ...fsm.Command) (fsm.Result, error) {
	return p.ProposeWithin(ctx, AttemptTimeout, cmds...)
}

// ProposeWithin is like Propose, with the given timeout for the first attempt.
func (p *Proposer) ProposeWithin(ctx context.Context, first time.Duration, cmds ...fsm.Command) (fsm.Result, error) {
	entry := fsm.Entry{ID: rand.Text(), Commands: cmds}
	timeout := netutil.TimeoutForSize(first, payloadBytes(entry))
	var (
		leaderHint  string // the address from the latest redirect
		unknownErr  error  // from the latest attempt that may have been committed
		specificErr error  // the latest error that is more informative than "unavailable"
	)
	changed, unsubscribe := p.Store.Subscribe()
	defer unsubscribe()
	for failures := 0; ; {
		started := time.Now()
		result, err := p.proposeOnce(ctx, entry, leaderHint, timeout)
		switch {
		case errors.Is(err, topology.ErrUnknown):
			unknownErr = err
		case isFinalResponse(err):
			return result, err
		case !errors.Is(err, topology.ErrUnavailable):
			specificErr = err
		}
		if time.Since(started) >= timeout {
			timeout *= 2
		}
		redirect, ok := errors.AsType[*fsm.NotLeaderError](err)
		if ok && redirect.Leader != "" && redirect.Leader != leaderHint {
			leaderHint = redirect.Leader
			continue
		}
		leaderHint = ""
		failures++
		if awaitRetry(ctx, changed, failures) {
			continue
		}

		if specificErr != nil {
			err = specificErr
		}
		if unknownErr != nil {
			return result, outcome.Wrap(topology.ErrUnknown, fmt.Errorf("%w: %v; last: %v", ctx.Err(), unknownErr, err))
		}
		return result, outcome.Wrap(topology.ErrUnavailable, fmt.Errorf("%w: %v", ctx.Err(), err))
	}
}

// awaitRetry waits before the next attempt of a proposal. It returns false if ctx is done first.
//
// Suppose that 100 nodes start together, and that the leader needs seconds to admit them. If each retried 50 times a
// second, the leader would do nothing but refuse them. The delay therefore doubles with each failure. A signal on
// changed cuts it short, because a new leader or a new topology is what a failed proposal usually waits for.
func awaitRetry(ctx context.Context, changed <-chan struct{}, failures int) bool {
	if !wakeup.Sleep(ctx, RetryInterval) {
		return false
	}
	if failures > 1 {
		select {
		case <-time.After(wakeup.Backoff(failures-1, RetryInterval, maxProposeBackoff)):
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// isFinalResponse reports whether the response to a proposal is a decision that a retry cannot change.
func isFinalResponse(err error) bool {
	return err == nil || errors.Is(err, topology.ErrInvalid) || errors.Is(err, topology.ErrConflict)
}

// payloadBytes returns the size of the custom data values in an entry. Other commands are small.
func payloadBytes(entry fsm.Entry) int {
	size := 0
	for _, cmd := range entry.Commands {
		if put, ok := cmd.(fsm.PutData); ok {
			size += len(put.Value)
		}
	}
	return size
}

// proposeOnce sends the entry to addr. If addr is empty, it uses the known leader, or else the node
// that LeaderSearch suggests, which may respond with a redirect.
func (p *Proposer) proposeOnce(
	ctx context.Context, entry fsm.Entry, addr string, timeout time.Duration,
) (fsm.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if addr == "" {
		if p.Store.IsLeader() {
			return p.Committer.Propose(ctx, entry)
		}
		_, addr = p.Store.Leader()
	}
	if addr == "" {
		addr = p.Search.next(p.Peers.LivePeers(), membership.IsRegistered(p.Peers.Topology(), p.Self))
	}
	if addr == "" || addr == p.Self.RaftAddr {
		return fsm.Result{}, &fsm.NotLeaderError{}
	}
	result, err := p.Client.Propose(ctx, addr, entry)
	p.Search.record(addr, err)
	_, leaderAddr := p.Store.Leader()
	if responderErr := checkResponder(err, addr, leaderAddr); responderErr != nil {
		return fsm.Result{}, responderErr
	}
	return result, err
}

// checkResponder returns topology.ErrUnknown if a node other than the leader sent a final response.
// Only the leader may decide; any other node must redirect.
// A joining node knows no leader, and has to trust the responder.
func checkResponder(response error, responderAddr, leaderAddr string) error {
	if !isFinalResponse(response) || leaderAddr == "" || responderAddr == leaderAddr {
		return nil
	}
	return fsm.OutcomeUnknown.Errorf("%s responded instead of the leader %s", responderAddr, leaderAddr)
}
