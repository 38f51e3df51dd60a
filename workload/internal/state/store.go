// Package state keeps a value for each partition in the memory of its primary, and moves it with the primary role.
// It is not public API.
//
// Only the primary has the value itself. The other replicas have a checkpoint: its saved bytes, and its version.
// Suppose that node-1 is the primary of partition-3 in epoch 7:
//
//   - About once in each interval, node-1 sends a checkpoint to each follower that lacks the latest change. See
//     sender.go.
//   - Node-4 becomes a learner. It fetches a checkpoint, and proves that it can load and save it. Only then is it in
//     sync.
//   - The role moves to node-4. When the calls of node-1 have ended, it closes the value, and sends a final checkpoint.
//     Node-4 begins epoch 8 by loading it.
//   - Node-4 crashes, and node-2 begins epoch 9 without a final checkpoint. It asks all replicas for their versions,
//     and loads the newest. See roles.go.
//
// A split divides a value immediately. Both halves of a follower share its checkpoint, which is divided when it is
// loaded.
//
// Invariant: the version of a shard only grows, until the node gives up its replica. A new primary raises the version
// to its epoch before it serves, so no state of an earlier primary can replace what it has shown.
package state

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/puzpuzpuz/xsync/v4"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

// Options is workload.StateOptions, with its defaults filled in.
type Options[T any] struct {
	New      func() T
	Save     func(value T, w io.Writer) error
	Load     func(r io.Reader) (T, error)
	Split    func(value T, moves func(key string) bool) T
	OnLoss   func(partition int, value T)
	Interval time.Duration
	MaxBytes int64
}

// Config holds the dependencies of a Store. All fields are required.
type Config struct {
	attach.WorkloadHost
	Node      attach.Node
	Holds     *hold.Set
	InTransit *Transit
}

// Store has the shards of one state on one node. It is safe for concurrent use.
type Store[T any] struct {
	name     string
	workload topology.Workload
	options  Options[T]
	config   Config
	courier  *exchange.Courier
	shards   *xsync.Map[int, *shard[T]]

	// Open sets these. ranBefore says that an earlier process with the same DataDir has declared the state.
	listener  net.Listener
	ranBefore bool

	losses, failedCheckpoints atomic.Uint64

	mu sync.Mutex
	// rounds has the results of the checkpoints of each partition that this node serves.
	rounds map[int]*rounds
	// unreadable has the error of each partition whose checkpoint this build could not load or save again.
	unreadable map[int]error
}

// New returns an empty Store. The caller passes Open and Run to attach.Node.AttachState, and registers Transition and
// Split as hooks.
func New[T any](name string, options Options[T], config Config) *Store[T] {
	return &Store[T]{
		name: name, workload: hold.StateJob(name), options: options, config: config,
		courier: exchange.NewCourier(config.Node.Peers(), protocolPrefix+name), shards: xsync.NewMap[int, *shard[T]](),
		rounds: make(map[int]*rounds), unreadable: make(map[int]error),
	}
}

// Open prepares the store before the node joins its cluster.
func (s *Store[T]) Open() (err error) {
	if s.listener, err = s.config.Node.ListenStream(protocolPrefix + s.name); err != nil {
		return err
	}
	s.config.Node.AddMetrics(s.collect)
	// The empty directory tells the next process a lost state from a new one.
	marker := filepath.Join(s.config.Node.DataDir(), "states", s.name+".seen")
	_, err = os.Stat(marker)
	s.ranBefore = err == nil
	if err := os.MkdirAll(marker, 0o700); err != nil {
		s.config.Logger.Warn("the next start cannot report the loss of a state", "state", s.name, "error", err)
	}
	return nil
}

// Run serves the other nodes until ctx is done.
func (s *Store[T]) Run(ctx context.Context) error {
	handler := func(ctx context.Context, request exchange.Message, respond func(exchange.Message)) {
		respond(s.serve(ctx, request))
	}
	s.courier.Serve(ctx, s.listener, handler)
	return nil
}

// Access calls f with the value that the scope of ctx selects. If changes is true, no other call runs concurrently.
func (s *Store[T]) Access(ctx context.Context, changes bool, f func(T) error) error {
	scope := s.config.Holds.ScopeOf(ctx)
	if scope == nil {
		return fmt.Errorf("%w: state %q is used outside its owner's work: pass the context of a function, a query, "+
			"a routed request or a job of the same node", topology.ErrInvalid, s.name)
	}
	held := scope.Hold()
	for index, partitions := held.Token.Partition, held.PartitionCount; ; {
		sh := s.shard(index)
		obstacle, err := sh.access(ctx, held, partitions, changes, f)
		if obstacle == obstacleNone {
			return err
		}
		if obstacle == obstaclePaused {
			if err := sh.awaitUnpaused(ctx, held); err != nil {
				return err
			}
			continue
		}
		if scope.Key() == "" {
			held.NoteMissedSplit()
			return errClosed
		}
		partitions *= 2
		locator := hold.Locator(s.config.Ownership.Topology(), partitions)
		index = locator.Locate(scope.Key())
	}
}

// shard returns the shard of a partition, which always remains the same.
func (s *Store[T]) shard(index int) *shard[T] {
	if sh, ok := s.shards.Load(index); ok {
		return sh
	}
	sh, _ := s.shards.LoadOrStore(index, &shard[T]{index: index, mu: newLock()})
	return sh
}
