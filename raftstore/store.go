package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// heartbeatTimeout is how long a follower waits for its leader before it calls an
	// election, and how long a candidate waits. A leader without a quorum steps down
	// after half of it. Who has crashed or is silent is noticed by others, and voters
	// campaign then at once (see CampaignIn); heartbeats every 100 ms for the sake of this
	// timeout alone would cost an idle leader half a percent of a core.
	heartbeatTimeout = 4 * time.Second
	// deafAfter is how long a node may hear no leader before it is not Fit: longer than packets
	// that get lost hold up a stream.
	deafAfter = 3 * heartbeatTimeout
	// goneAfter is how long a voter must be away before it is replaced.
	goneAfter = 10 * time.Second
	// keptSnapshots: the newest, and one to fall back on.
	keptSnapshots = 2
	// closeWait bounds Close on a disk that hangs.
	closeWait = 5 * time.Second
)

// Config says how to open a Store. Identity, Streams and Address are required.
type Config struct {
	// Identity of the DataDir; the Store keeps its log and snapshots beside
	// it. The caller closes it after the Store.
	Identity *Identity
	// Streams carries Raft's streams; the Store closes it.
	Streams Streams
	// Address is the host:port at which the other nodes reach Streams.
	Address string
	// Resolve returns the newest known address of a server, so that a node
	// whose address changed is reached before the change is committed. It must
	// not block. nil means: committed addresses only.
	Resolve func(uuid string) (addr string, ok bool)
	// Elsewhere reports whether a server is known to live, at another address than
	// this one: then who asks for votes there in its name is refused. It must not
	// block. nil means: no server is.
	Elsewhere func(uuid, addr string) bool
	// Speaks says why what comes on a connection of Streams is not the word of any of the
	// servers, or nil. It must not block. nil means: every connection speaks for all.
	Speaks func(conn net.Conn, uuids ...string) error
	// Silent reports whether the leader of a term has fallen silent: then this node tells
	// who asks that it would vote for another. It must not block. nil means: Raft alone
	// knows, after heartbeatTimeout.
	Silent func(term uint64) bool
	// Logger receives what happens. nil discards it.
	Logger *slog.Logger

	tune tuning
}

// tuning is what only tests change.
type tuning struct {
	trailingLogs      uint64
	snapshotThreshold uint64
	snapshotInterval  time.Duration
	logBytes          int64
	wrap              func(logStore) logStore
}

func (c Config) raft(log hclog.Logger) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.Identity.UUID())
	r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout = heartbeatTimeout, heartbeatTimeout,
		heartbeatTimeout/2
	// Followers learn of a commit at once (see tellFollowers); this is only for the
	// case that they did not hear it. At raft's own 50 ms it costs an idle leader of
	// four followers 3 % of a core.
	r.CommitTimeout = 2 * time.Second
	// A removed server stays a follower: whether it leaves is not raft's decision.
	r.ShutdownOnRemove = false
	r.TrailingLogs = leastTrailing
	r.NoLegacyTelemetry = true
	r.Logger = log
	if c.tune.snapshotThreshold != 0 {
		r.TrailingLogs = c.tune.trailingLogs
		r.SnapshotThreshold = c.tune.snapshotThreshold
		r.SnapshotInterval = c.tune.snapshotInterval
	}
	return r
}

// Store is one node's part in the consensus over the topology. All methods
// are safe for concurrent use. Leading, commits, voters and the watch over the
// storage need Run to be running.
type Store struct {
	c     Config
	log   *slog.Logger
	id    raft.ServerID
	g     *guard
	disk  *disk
	snaps *snapshotStore
	trans *transport
	fsm   *fsm
	raft  *raft.Raft

	leadTerm atomic.Uint64         // term whose Barrier was applied here, 0 for none
	observed chan raft.Observation // leader changes, cap 1
	before   atomic.Value          // the last other node that led: its UUID

	slots      chan struct{} // one per commit in flight
	nudge      chan struct{} // cap 1: followers may have to learn the commit index
	compacting atomic.Bool   // a snapshot of a heavy log is being taken

	// life ends when the storage fails or Close begins; its cause says which.
	life context.Context
	end  context.CancelCauseFunc

	mu      sync.Mutex     // no goroutine joins waits once life has ended
	waits   sync.WaitGroup // every goroutine that waits on a future of raft
	stopped chan struct{}  // closed when raft has stopped
	closing sync.Once
}

// Open opens or creates the log in the DataDir and starts raft as a follower.
// Errors name the file or field and what to do. It blocks for up to 2 s on a
// log that another process holds, and while the log since the last snapshot
// is read. On error everything it opened is closed, Streams included.
func Open(c Config) (*Store, error) {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	s := &Store{
		c:        c,
		log:      c.Logger,
		id:       raft.ServerID(c.Identity.UUID()),
		observed: make(chan raft.Observation, 1),
		slots:    make(chan struct{}, maxInFlight),
		nudge:    make(chan struct{}, 1),
		stopped:  make(chan struct{}),
	}
	s.g = newGuard(s.onFail)
	s.life, s.end = context.WithCancelCause(s.g.sound)
	db, err := openBolt(c.Identity)
	if err != nil {
		return nil, errors.Join(err, c.Streams.Close())
	}
	var below logStore = db
	if c.tune.wrap != nil {
		below = c.tune.wrap(db)
	}
	if s.disk, err = newDisk(below, c.Identity.path(logFile), s.g, false); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %s", err, remedy), c.Streams.Close(), below.Close())
	}
	s.fsm = newFSM(s.disk)
	s.fsm.weight.limit = cmp.Or(c.tune.logBytes, logBytes)
	if err := s.start(); err != nil {
		return nil, errors.Join(err, c.Streams.Close(), s.disk.Close())
	}
	s.g.running.Store(true)
	return s, nil
}

// names replaces the UUIDs of nodes in a text by their NodeIDs.
func (s *Store) names(text string) string {
	for _, n := range s.Topology().Nodes {
		text = strings.ReplaceAll(text, n.UUID, n.ID)
	}
	return text
}

// start opens the snapshots and starts the transport and raft.
func (s *Store) start() (err error) {
	log := newRaftLog(s.log.With("component", "raft"), s.names)
	dir := s.c.Identity.dir
	s.snaps, err = newSnapshotStore(dir, log, s.disk.completed)
	if err != nil {
		return fmt.Errorf("raftstore: open %s: %w: DataDir must be writable", filepath.Join(dir, snapshotDir), err)
	}
	if err := s.snaps.verifyAndPrune(s.disk, s.log); err != nil {
		return err
	}
	s.trans = newTransport(&s.c, s.disk, s.nudge, log)
	defer func() {
		// Whatever raft finds, the process that embeds this node goes on.
		if p := recover(); p != nil {
			err = fmt.Errorf("raftstore: start raft on %s: %v: %s", dir, p, remedy)
		}
		if err != nil {
			err = errors.Join(err, s.trans.Close())
			s.trans.served.Wait()
		}
	}()
	cached, err := raft.NewLogCache(64, s.disk)
	if err != nil {
		return fmt.Errorf("raftstore: log cache: %w", err)
	}
	conf := s.c.raft(log)
	s.raft, err = raft.NewRaft(conf, s.fsm, cached, s.disk, s.snaps, persistent{s.trans, s.away})
	if err != nil {
		return fmt.Errorf("raftstore: start raft on %s: %w: %s", dir, err, remedy)
	}
	s.raft.RegisterObserver(raft.NewObserver(s.observed, false, func(o *raft.Observation) bool {
		led, ok := o.Data.(raft.LeaderObservation)
		if ok && led.LeaderID != "" && led.LeaderID != s.id {
			s.before.Store(string(led.LeaderID))
		}
		return ok
	}))
	return nil
}

// onFail hangs up on the cluster, so that it goes on without this node.
func (s *Store) onFail(err error) {
	s.log.Error("storage failed, this node stops", "error", err)
	if s.trans != nil {
		_ = s.trans.Close() // the failure itself is what is reported
	}
	s.fsm.changed.Wake()
}

// Err returns why this node's storage or state machine has failed, so that the node must be
// stopped, or nil.
func (s *Store) Err() error { return s.g.failure() }

// Fit reports whether this node can follow what the cluster decides: its storage works, no
// write to the log has hung for 2 s, and a leader that it has heard was heard within
// deafAfter. A node that reaches others, and is reached by nobody any more, would go
// on by an old topology.
func (s *Store) Fit() bool {
	heard := s.raft.LastContact()
	return s.g.silent() == nil && (s.raft.State() == raft.Leader || heard.IsZero() || time.Since(heard) < deafAfter)
}

// Topology returns the newest published topology; never nil, and not founded
// before this node has learned of the founding. One atomic load.
func (s *Store) Topology() *topology.Topology { return s.fsm.topology.Load() }

// Subscribe returns a cap-1 channel that is woken after each published topology, and when
// this node gains or loses the leadership or learns of another leader, and the function that
// ends the subscription.
func (s *Store) Subscribe() (<-chan struct{}, func()) { return s.fsm.changed.Subscribe() }

// hasState reports whether this node takes or took part in a cluster: it has
// voted, or holds entries or a snapshot.
func (s *Store) hasState() bool { return s.raft.CurrentTerm() > 0 || s.raft.LastIndex() > 0 }

// await runs a call that may block on raft, for as long as a hung disk takes,
// and returns a channel with its error. It fails at once when life has ended.
func (s *Store) await(call func() error) <-chan error {
	c := make(chan error, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := context.Cause(s.life); err != nil {
		c <- err
		return c
	}
	s.waits.Go(func() { c <- call() })
	return c
}

// do runs a call that may block on raft, and waits for it, but not beyond the context, the
// Store's failure or its end.
func (s *Store) do(ctx context.Context, call func() error) error {
	select {
	case err := <-s.await(call):
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-s.life.Done():
		return context.Cause(s.life)
	}
}

// Close stops raft without handing over (see TransferLeadership), ends every
// stream, and closes the files. It may be called more than once, and blocks
// until nothing of the Store runs any more: at most 5 s, unless the disk hangs,
// which it reports.
func (s *Store) Close() (err error) {
	s.closing.Do(func() { err = s.close() })
	return err
}

func (s *Store) close() error {
	s.mu.Lock()
	s.end(raft.ErrRaftShutdown)
	s.mu.Unlock()
	stopping := s.raft.Shutdown()
	// Calls under way to peers that hang end with their streams.
	err := s.trans.Close()

	released := make(chan error, 1)
	var last sync.WaitGroup
	last.Go(func() {
		err := stopping.Error()
		close(s.stopped)
		s.waits.Wait()
		s.trans.served.Wait()
		released <- errors.Join(err, s.disk.Close())
	})
	select {
	case e := <-released:
		last.Wait()
		return errors.Join(err, e)
	case <-time.After(closeWait):
		return errors.Join(err, fmt.Errorf("raftstore: close %s: raft did not stop within %v: the disk hangs: "+
			"end the process", s.disk.path, closeWait))
	}
}
