package raftstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

const (
	// feedHeartbeatInterval is how often an idle leader contacts each non-voter. A node that misses two contacts in a
	// row still knows the leader, because it forgets it only after heartbeatTimeout.
	feedHeartbeatInterval = heartbeatTimeout * 3 / 10
	// feedAnnouncementDelay is how long a new leader waits for a change before it first contacts the non-voters. An
	// election is usually followed by a failover, and one request then delivers both.
	feedAnnouncementDelay = 100 * time.Millisecond
	// maxFeedEntries limits the entries in one request. It equals Raft's default for MaxAppendEntries.
	maxFeedEntries = 64
	// feedFailuresToWarn is the number of failed requests in a row, about 2 s, after which the leader logs a warning.
	feedFailuresToWarn = 10
)

// errNotLeading means that this node has stopped leading in the feed's term, or that its disk is stalled.
var errNotLeading = errors.New("raftstore: this node does not lead")

// feed sends the committed log to the nodes that do not vote, for one term of this leader.
//
// Only voters are in the Raft configuration. Suppose that 100 nodes run, and that five of them vote. If the other 95
// were Raft servers too, each join would be a configuration change. Each commit would also cost 95 synced writes and
// two rounds of 95 requests, one for the entry and one for the commit index, at the moment when the voters need the
// leader. Instead, the feed waits until the voters have committed an entry, and then sends it in one request.
//
// The requests are Raft's own AppendEntries and InstallSnapshot, which a Raft instance accepts even if it is not in
// the configuration. A non-voter thus has a log, and knows the leader, the term and the voters. It can become a voter
// with one configuration change, and can survive an offline recovery. It does not sync each entry; see disk.Log.Defer.
//
// Nothing waits for a non-voter, so the feed cannot affect what is committed.
type feed struct {
	store *Store
	term  uint64

	mu      sync.Mutex
	sending map[string]bool // the UUIDs of the nodes that have a running sender
	ended   chan struct{}   // signaled when a sender has ended; capacity 1
}

// startFeed starts the feed of a term in which this node leads. It returns a function that stops the feed.
func (s *Store) startFeed(term uint64) context.CancelFunc {
	ctx, cancel := context.WithCancel(s.ctx)
	f := &feed{store: s, term: term, sending: make(map[string]bool), ended: make(chan struct{}, 1)}
	known := s.Topology().Version
	s.goCall(func() error {
		f.run(ctx, known)
		return nil
	})
	return cancel
}

// run keeps one sender running for each non-voter until ctx is canceled. known is the last change before this term,
// which the non-voters probably have.
func (f *feed) run(ctx context.Context, known uint64) {
	changed, unsubscribe := f.store.Subscribe()
	defer unsubscribe()
	var senders sync.WaitGroup
	defer senders.Wait()
	for {
		voters := f.store.Voters()
		for _, member := range f.store.Members() {
			if slices.Contains(voters, member.UUID) || !f.claim(member.UUID) {
				continue
			}
			progress, _ := f.store.transport.Peers.Get(raft.ServerID(member.UUID)) // It is known for a former voter.
			s := &sender{store: f.store, term: f.term, to: member}
			s.advance(max(known, min(progress.Match, f.store.raft.CommitIndex())), 0)
			senders.Go(func() {
				defer f.release(member.UUID)
				s.run(ctx)
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-f.ended: // The node may have lost its vote or returned while its sender was ending.
		}
	}
}

// claim reports whether the node has no sender, and records that it now has one.
func (f *feed) claim(uuid string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	isFree := !f.sending[uuid]
	f.sending[uuid] = true
	return isFree
}

// release records that the sender of a node has ended.
func (f *feed) release(uuid string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.sending, uuid)
	wakeup.Signal(f.ended)
}

// sender sends committed entries to one non-voter. It has one request in flight, so a slow node gets larger batches.
type sender struct {
	store *Store
	term  uint64
	to    Server

	// sent is the index up to which the node's log is believed to match the leader's. The node checks it.
	sent uint64
	// sentTerm is the term of that entry, or 0 if the sender must look it up.
	sentTerm uint64
	// limit is the highest value of sent that no rejection has ruled out since the last success.
	limit uint64
}

// run sends entries until ctx is canceled, the node votes, or the cluster no longer expects the node.
func (s *sender) run(ctx context.Context) {
	changed, unsubscribe := s.store.Subscribe()
	defer unsubscribe()
	isBehind := func() bool { return s.sent < s.store.lastChangeIndex() }
	awaitChange(ctx, changed, feedAnnouncementDelay, isBehind)

	for failures := 0; ctx.Err() == nil && !s.store.isVoter(s.to.UUID); {
		record := s.store.Topology().NodeByUUID(s.to.UUID)
		accepted, err := s.send(ctx)
		switch {
		case err != nil && (record == nil || s.isRetiredAndSilent()):
			return
		case err != nil:
			failures++
			if failures == feedFailuresToWarn && record.State == topology.NodeActive {
				s.store.log.Warn("cannot send the topology to a node; retrying", "peer", record.ID, "error", err)
			}
			// A node that registers again is reachable, and waits for its entry.
			awaitChange(ctx, changed, transport.RetryDelay(failures), func() bool {
				return s.store.Topology().NodeByUUID(s.to.UUID) != record
			})
		case !accepted || isBehind():
			failures = 0
		case record == nil:
			return // The node has received its own removal.
		default:
			failures = 0
			awaitChange(ctx, changed, feedHeartbeatInterval, isBehind)
		}
	}
}

// awaitChange returns when done reports true, the timeout has passed or ctx is canceled.
// It calls done at the start, and after each signal on changed.
func awaitChange(ctx context.Context, changed <-chan struct{}, timeout time.Duration, done func() bool) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for !done() {
		select {
		case <-changed:
		case <-timer.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// isRetiredAndSilent reports whether the cluster has stopped expecting the node. Such a node registers when it returns.
func (s *sender) isRetiredAndSilent() bool {
	if _, silence := s.store.transport.Peers.Get(raft.ServerID(s.to.UUID)); silence < voterFailureTimeout {
		return false
	}
	t := s.store.Topology()
	record := t.NodeByUUID(s.to.UUID)
	return record == nil || t.RetiredNodes()[record.ID]
}

// send sends the next entries, or a snapshot if the log no longer has them. It reports whether the node accepted them.
func (s *sender) send(ctx context.Context) (accepted bool, err error) {
	req, err := s.nextRequest()
	if errors.Is(err, raft.ErrLogNotFound) {
		return s.sendSnapshot(ctx)
	}
	if err != nil {
		return false, err
	}
	var resp raft.AppendEntriesResponse
	id := raft.ServerID(s.to.UUID)
	if err := s.store.transport.AppendEntries(id, transport.ServerAddress(id, s.to.Address), req, &resp); err != nil {
		return false, err
	}
	switch {
	case resp.Term > s.term:
		return false, s.yieldTo(ctx, resp.Term)
	case !resp.Success:
		// Search downwards from the end of the node's log, as Raft does. The first guess may have been too low,
		// because the node can check only entries that its snapshot has not replaced.
		s.sent, s.sentTerm = min(s.limit, resp.LastLog, s.store.raft.CommitIndex()), 0
		s.limit = max(s.sent, 1) - 1
	case len(req.Entries) > 0: // The transport may have shortened the list.
		last := req.Entries[len(req.Entries)-1]
		s.advance(last.Index, last.Term)
	default:
		s.advance(req.PrevLogEntry, req.PrevLogTerm)
	}
	return resp.Success, nil
}

// advance records that the node's log matches the leader's up to the given entry.
func (s *sender) advance(index, term uint64) {
	s.sent, s.sentTerm, s.limit = index, term, math.MaxUint64
}

// nextRequest returns a request with the committed entries after s.sent. It has none if the node is up to date.
func (s *sender) nextRequest() (*raft.AppendEntriesRequest, error) {
	req := &raft.AppendEntriesRequest{
		RPCHeader: s.store.rpcHeader(), Term: s.term, PrevLogEntry: s.sent, PrevLogTerm: s.sentTerm,
		LeaderCommitIndex: min(s.store.raft.CommitIndex(), s.sent+maxFeedEntries),
	}
	if s.sent > 0 && s.sentTerm == 0 {
		var previous raft.Log
		if err := s.store.entries.GetLog(s.sent, &previous); err != nil {
			return nil, err
		}
		req.PrevLogTerm = previous.Term
	}
	for index := s.sent + 1; index <= req.LeaderCommitIndex; index++ {
		entry := new(raft.Log)
		if err := s.store.entries.GetLog(index, entry); err != nil {
			return nil, err
		}
		req.Entries = append(req.Entries, entry)
	}
	return req, s.checkLeading()
}

// sendSnapshot sends the newest snapshot, and reports whether the node accepted it.
func (s *sender) sendSnapshot(ctx context.Context) (accepted bool, err error) {
	metas, err := s.store.snapshots.List()
	if err != nil {
		return false, fmt.Errorf("raftstore: list the snapshots: %w", err)
	}
	if len(metas) == 0 {
		return false, fmt.Errorf("raftstore: neither the log nor a snapshot has entry %d", s.sent+1)
	}
	meta, state, err := s.store.snapshots.Open(metas[0].ID)
	if err != nil {
		return false, err
	}
	defer func() { _ = state.Close() }() // The file was only read.
	if err := s.checkLeading(); err != nil {
		return false, err
	}

	req := &raft.InstallSnapshotRequest{
		RPCHeader: s.store.rpcHeader(), Term: s.term, SnapshotVersion: meta.Version, Size: meta.Size,
		LastLogIndex: meta.Index, LastLogTerm: meta.Term,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex,
	}
	var resp raft.InstallSnapshotResponse
	id := raft.ServerID(s.to.UUID)
	err = s.store.transport.InstallSnapshot(id, transport.ServerAddress(id, s.to.Address), req, &resp, state)
	switch {
	case err != nil:
		return false, err
	case !resp.Success: // Raft reports every other failure as an error.
		return false, s.yieldTo(ctx, resp.Term)
	}
	s.advance(meta.Index, meta.Term)
	return true, nil
}

// checkLeading returns an error unless this node still leads in the sender's term. Call it after reading the log:
// a deposed leader's log may have entries of a later term, which it must not send in its own.
func (s *sender) checkLeading() error {
	if term, ok := s.store.Leading(); !ok || term != s.term {
		return errNotLeading
	}
	return nil
}

// yieldTo makes this node step down, because the non-voter is in a later term. Either another leader exists, or the
// node has campaigned while it was a voter. In both cases it accepts no entries until a leader reaches its term.
func (s *sender) yieldTo(ctx context.Context, term uint64) error {
	if term > s.store.Term() {
		return errors.Join(errNotLeading, s.store.enterTerm(ctx, term))
	}
	return errNotLeading
}

// lastChangeIndex returns the index of the newest applied entry that has changed the topology or the voters. Other
// entries do not hurry, and reach the non-voters with the next request.
func (s *Store) lastChangeIndex() uint64 {
	return max(s.Topology().Version, s.fsm.configIndex.Load())
}
