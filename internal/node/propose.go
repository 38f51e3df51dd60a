package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/timelimit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// proposeTimeout limits the first attempt to commit a small entry. A leader that takes longer may
	// have been replaced. The timeout doubles each time it expires. Otherwise an entry that is too
	// large to commit in time would be appended again and again.
	proposeTimeout = 2 * time.Second
	// proposeRetryInterval is the least delay between attempts. An election takes tens of milliseconds.
	proposeRetryInterval = 20 * time.Millisecond
	// maxProposeBackoff limits the further delay after repeated failures; see awaitRetry.
	maxProposeBackoff = 500 * time.Millisecond
)

// propose commits the commands as one log entry through the current leader. It retries until the
// leader has applied or rejected the entry, or ctx is done. All attempts carry the same entry ID, so
// the entry takes effect at most once. The result holds the outcome of each command.
//
// When ctx is done, propose returns topology.ErrUnknown if any attempt may have been committed,
// and topology.ErrUnavailable otherwise.
func (m *member) propose(ctx context.Context, cmds ...fsm.Command) (fsm.Result, error) {
	return m.proposeWithin(ctx, proposeTimeout, cmds...)
}

// proposeWithin is like propose, with the given timeout for the first attempt.
func (m *member) proposeWithin(ctx context.Context, first time.Duration, cmds ...fsm.Command) (fsm.Result, error) {
	entry := fsm.Entry{ID: rand.Text(), Commands: cmds}
	timeout := timelimit.ForSize(first, payloadBytes(entry))
	var (
		leaderHint  string // the address from the latest redirect
		unknownErr  error  // from the latest attempt that may have been committed
		specificErr error  // the latest error that is more informative than "unavailable"
	)
	changed, unsubscribe := m.store.Subscribe()
	defer unsubscribe()
	for failures := 0; ; {
		started := time.Now()
		result, err := m.proposeOnce(ctx, entry, leaderHint, timeout)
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
	if !wakeup.Sleep(ctx, proposeRetryInterval) {
		return false
	}
	if failures > 1 {
		select {
		case <-time.After(wakeup.Backoff(failures-1, proposeRetryInterval, maxProposeBackoff)):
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
// that leaderSearch suggests, which may respond with a redirect.
func (m *member) proposeOnce(
	ctx context.Context, entry fsm.Entry, addr string, timeout time.Duration,
) (fsm.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if addr == "" {
		if m.isLeader() {
			return m.Propose(ctx, entry)
		}
		_, addr = m.store.Leader()
	}
	if addr == "" {
		addr = m.search.next(m.peers.livePeers(), m.isRegistered(m.topology()))
	}
	if addr == "" || addr == m.record.RaftAddr {
		return fsm.Result{}, &fsm.NotLeaderError{}
	}
	result, err := m.client.Propose(ctx, addr, entry)
	m.search.record(addr, err)
	_, leaderAddr := m.store.Leader()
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

// Ack implements hooks.Acker. Before it acknowledges that this node has given up a primary role,
// it waits for the partition's in-flight writes. It does not acknowledge a copy that the tables take over.
//
// It does not wait for the commit of a success. The caller occupies one of the dispatcher's 16 worker slots, so a node
// could otherwise acknowledge only 16 partitions in each log entry.
func (m *member) Ack(ctx context.Context, ack fsm.Ack) error {
	switch ack.Step {
	case fsm.AckCopied:
		if m.tables == nil || !m.tables.FinishCopy(ack.Partition, ack.Session) {
			m.copyAcks.post(ack)
		}
		return nil
	case fsm.AckHookReturned:
		m.copyAcks.post(ack)
		return nil
	case fsm.AckRevoked:
		if err := m.drainWrites(ctx, ack.Partition); err != nil {
			return err
		}
		m.releases.record(m.topology().Partitions[ack.Partition], ack.Session)
		m.revokeAcks.post(ack)
		return nil
	default: // Failures are rare, and their texts could make a shared proposal too large.
		_, err := m.propose(ctx, ack)
		return err
	}
}

// drainWrites returns nil once the partition has no writes in flight, to tables or to the application's storage.
func (m *member) drainWrites(ctx context.Context, partition int) error {
	if m.tables != nil {
		if err := m.tables.Drain(ctx, partition, m.topology().Version); err != nil {
			if ctx.Err() == nil {
				m.logger.Warn("draining the tables failed; retrying", "partition", partition, "error", err)
			}
			return err
		}
	}
	m.ownership.DrainWrites(ctx, partition)
	return ctx.Err()
}
