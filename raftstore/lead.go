package raftstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

const (
	// watchEvery is the pace at which Run looks after the disk while a write is
	// under way.
	watchEvery = time.Second
	// hangFatal is how long a log write may hang before this node is given up.
	hangFatal = 30 * time.Second
	// barrierRetry is the pause before another Barrier of a leader whose last failed.
	barrierRetry = 100 * time.Millisecond
	// transferTries bounds TransferLeadership.
	transferTries = 3
)

// run is the state of Run's loop.
type run struct {
	s     *Store
	term  uint64           // term for which the Barrier under way was started
	lead  <-chan error     // Barrier of a new leader under way, or nil
	watch <-chan time.Time // the next look at a write that may be under way, or nil
	hung  bool             // the disk hung at the last look
}

// Run follows leadership, tells followers of new commits at once, binds the
// DataDir to the cluster once it is known, and watches over the disk. It
// blocks until the context ends or Close is called (nil), or until the storage
// fails (the error of Err).
func (s *Store) Run(ctx context.Context) error {
	published, cancel := s.Subscribe()
	defer cancel()
	r := &run{s: s}
	published = s.unlessBound(published) // a topology that was restored from a snapshot wakes nobody
	if s.alone() {
		// Nobody else can be asked: there is no reason to wait for an election timeout.
		if err := s.campaign(ctx); err != nil && ctx.Err() == nil {
			s.log.Warn("the only voter could not elect itself at once", "error", err)
		}
	}
	for {
		select {
		case <-ctx.Done():
			return s.g.failure() // what came first counts
		case <-s.life.Done():
			return s.g.failure()
		case leading := <-s.raft.LeaderCh():
			r.changed(leading)
		case err := <-r.lead:
			r.led(err)
		case <-s.observed:
			s.fsm.changed.Wake()
		case <-s.nudge:
			s.tellFollowers()
		case <-published:
			published = s.unlessBound(published)
		case <-s.fsm.weight.heavy:
			s.compact()
		case <-s.g.began:
			if r.watch == nil {
				r.watch = time.After(watchEvery)
			}
		case <-r.watch:
			r.checkDisk()
		}
	}
}

// changed starts over after a change of leadership: raft reports the newest
// state only, so true may also follow true.
func (r *run) changed(leading bool) {
	s := r.s
	s.leadTerm.Store(0)
	r.lead = nil
	s.setPace(leading)
	if !leading {
		s.log.Info("leadership lost")
		s.fsm.changed.Wake()
		return
	}
	r.barrier(0)
}

// barrier begins the Barrier of the present term, after a pause.
func (r *run) barrier(pause time.Duration) {
	s := r.s
	r.term = s.raft.CurrentTerm()
	s.trans.peers.begin(r.term)
	r.lead = s.await(func() error {
		wakeup.Sleep(s.life, pause)
		return s.awaitFuture(s.raft.Barrier(0))
	})
}

// led ends the Barrier of a new leader: everything committed before is applied.
func (r *run) led(err error) {
	s := r.s
	r.lead = nil
	term := s.raft.CurrentTerm()
	switch {
	case s.raft.State() != raft.Leader:
		return
	case err != nil || term != r.term:
		r.barrier(barrierRetry)
		return
	}
	s.leadTerm.Store(term)
	s.log.Info("leadership gained", "term", term)
	s.fsm.changed.Wake()
	s.tellFollowers()
}

// unlessBound binds the DataDir to the founded cluster, and returns nil once
// there is nothing more to do. A log of another cluster than the identity's
// stops this node.
func (s *Store) unlessBound(published <-chan struct{}) <-chan struct{} {
	t := s.Topology()
	if !t.Founded() {
		return published
	}
	if err := s.c.Identity.SetClusterID(t.ClusterID); err != nil {
		s.g.fail(err)
	}
	return nil
}

// checkDisk reports a hanging disk, and gives this node up in the end. It looks again while a
// write is under way.
func (r *run) checkDisk() {
	s, hung := r.s, false
	d := s.g.hung()
	switch {
	case d > hangFatal:
		s.g.fail(fmt.Errorf("raftstore: a write to %s has not returned for %v: the disk hangs: "+
			"end the process and check the disk", s.disk.path, d.Round(time.Second)))
	case d > hangLimit:
		s.log.Warn("the disk hangs, this node is silent so that another can lead", "file", s.disk.path, "since", d)
		hung = true
	}
	if hung || r.hung {
		s.fsm.changed.Wake() // a leader may lead no more, or again
	}
	r.hung, r.watch = hung, nil
	if s.g.writing.Load() != nil {
		r.watch = time.After(watchEvery)
	}
}

// header says who sends a request that is not raft's own.
func (s *Store) header() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(s.id),
		Addr:            s.trans.EncodePeer(s.id, raft.ServerAddress(s.c.Address)),
	}
}

// Leading returns the term this node leads in, and true, when it is the
// leader, has applied everything committed before its term, and its disk
// answers. Raft's own leadership is not a lease: another leader may already
// be elected. A few atomic loads.
func (s *Store) Leading() (term uint64, ok bool) {
	term = s.leadTerm.Load()
	if term == 0 || s.raft.State() != raft.Leader || s.raft.CurrentTerm() != term || s.g.silent() != nil {
		return 0, false
	}
	return term, true
}

// Leader returns the UUID and Raft address of the leader this node knows, or
// two empty strings.
func (s *Store) Leader() (uuid, addr string) {
	a, id := s.raft.LeaderWithID()
	if id == s.id && s.g.silent() != nil {
		return "", ""
	}
	return string(id), string(a)
}

// Before returns the UUID of the last other node that this one knew as the leader, or "".
func (s *Store) Before() string {
	uuid, _ := s.before.Load().(string)
	return uuid
}

// Term returns the current Raft term.
func (s *Store) Term() uint64 { return s.raft.CurrentTerm() }

// TransferLeadership hands the leadership to the voter that answers and is
// furthest, and returns when this node no longer leads. Commits fail with
// topology.ErrUnavailable meanwhile, so it is for a node that stops; call Close next,
// whatever it returned. A node that does not lead, or is the only voter, has
// nothing to hand over: nil.
func (s *Store) TransferLeadership(ctx context.Context) error {
	return s.transfer(ctx, make(map[raft.ServerID]bool))
}

// transfer is TransferLeadership to another voter than those.
func (s *Store) transfer(ctx context.Context, refused map[raft.ServerID]bool) error {
	var err error
	for range transferTries {
		if s.raft.State() != raft.Leader || s.alone() {
			return nil
		}
		to, ok := s.successor(refused)
		if !ok {
			return errors.New("raftstore: transfer leadership: no other voter answers")
		}
		err = s.do(ctx, func() error { return s.awaitFuture(s.raft.LeadershipTransferToServer(to.ID, to.Address)) })
		if err == nil {
			// Raft says nil for any loss of leadership, which is all that counts here.
			return nil
		}
		if ctx.Err() != nil {
			break
		}
		refused[to.ID] = true // a voter that just died may still look best
	}
	return fmt.Errorf("raftstore: transfer leadership: %w", err)
}

// successor returns the voter that answered within the last heartbeats and
// has the longest log, but for those that were asked before; raft's own choice
// may be a dead one.
func (s *Store) successor(asked map[raft.ServerID]bool) (best raft.Server, found bool) {
	var match uint64
	for _, server := range s.otherVoters() {
		p, _ := s.trans.peers.get(server.ID)
		if !asked[server.ID] && p.answers() && (!found || p.match > match) {
			best, match, found = server, p.match, true
		}
	}
	return best, found
}
