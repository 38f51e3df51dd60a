package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/workload/internal/state"
)

const (
	defaultCheckpointInterval = time.Second
	defaultMaxStateBytes      = 1 << 30
)

// StateOptions describes the value of a [State]. T is a pointer or a map, so that the functions can change it in place.
// They are called concurrently for different partitions. A panic counts as an error.
type StateOptions[T any] struct {
	// New returns an empty value. It is required.
	New func() T
	// Save writes a value to w, and must not change it. It is required. Calls of Update wait while it runs. The writer
	// collects the bytes in memory, so Save never waits for the network.
	Save func(value T, w io.Writer) error
	// Load reads what Save has written, in this build or in another one of the same rollout. It is required.
	//
	// A starting node loads each of its partitions, saves it, and loads it again. If that fails, it does not become
	// ready, so a rollout halts, and the other nodes keep the state. A new primary that cannot load one passes the
	// partition on. To give up a state that no build can read, let Load return an empty value.
	Load func(r io.Reader) (T, error)
	// Split removes each key for which moves is true from value, and returns a new value that has them. Pass the key
	// by which the calls were placed: the result of keyOf, or its tag with [WithHashTags]. If Split is nil, the cluster
	// refuses to split its partitions.
	Split func(value T, moves func(key string) bool) T
	// OnLoss, if set, is called when a partition starts empty because no copy is left, as after a restart of all nodes.
	// It gets the result of New, and may fill it. The partition waits for it.
	OnLoss func(partition int, value T)
	// Interval is how old a change may be that a crash of the primary loses. If Save and the transfer take more than
	// 40 % of it, a crash may lose more, because Save gets at most half of the time. Default: 1 s.
	Interval time.Duration
	// MaxBytes limits the saved form of one partition, which each follower keeps. A larger one is an error of Save.
	// Default: 1 GiB.
	MaxBytes int64
}

// State has a value in memory for each partition, which moves with the primary role. Create it with [NewState]. Its
// methods are safe for concurrent use.
type State[T any] struct{ store *state.Store[T] }

// NewState declares a state. Call it before Start. The name has at most 45 characters.
//
// A join, a rollout, a drain or a split loses nothing, because the primary hands its value over once its calls have
// ended. It also sends each follower a checkpoint of a changed value, so a crash loses at most StateOptions.Interval.
// A node saves no more for a follower while 256 MiB are on their way to it. A move or a split needs memory for one
// saved copy of its partitions. The status shows the checkpoints as the job "clusterkit.state.NAME", and reports it if
// they keep failing.
//
// A stopping node needs the time to finish one Save, and to save and send all its partitions. Stop allows 4.5 s, so use
// Run or Shutdown for large states. If the time ends first, or Save fails or hangs in a move, the successor continues
// from its checkpoint. So it does if the cluster replaces a running primary that reaches no follower, or if a primary
// crashes while its Save fails. The successor then logs an error, and counts that in clusterkit_state_losses_total,
// which fires the alert ClusterKitDataLost. Any other crash, or a primary that is cut off from all nodes, is reported
// only as a failover, even if its Save was hanging.
//
// If no copy is left, the partition starts empty. The node then calls StateOptions.OnLoss, and reports it in the same
// way. That also happens after a graceful stop if no other node could take the partition.
//
// If states are the program's only stores, the node has StorageVolatile, whatever Options.Storage says. Next to tables
// or hooks, they count as a store of the program's own, and no backup has them. With a replication factor of 1, a
// stopping node then copies all its data to another one.
//
// A build without any store does not become ready next to nodes that have a state. To remove the last state, stop
// all nodes, or keep an empty OnTransition hook. Likewise, deploy such a hook before the first state if you may have to
// roll that back on all nodes.
func NewState[T any](node *clusterkit.ClusterKit, name string, options StateOptions[T]) *State[T] {
	if err := options.validate(name); err != nil {
		panic(fmt.Errorf("%w: state %q: %w", topology.ErrInvalid, name, err))
	}
	options.Interval = cmp.Or(options.Interval, defaultCheckpointInterval)
	options.MaxBytes = cmp.Or(options.MaxBytes, defaultMaxStateBytes)
	s := setOf(node)
	store := state.New(name, state.Options[T](options), s.stateConfig())
	if s.host.ForwardOnly { // It owns no partition.
		return &State[T]{store}
	}
	if err := s.node.AttachState(name, store.Open, store.Run); err != nil {
		panic(fmt.Errorf("state %q: %w", name, err))
	}
	mustDeclare(s.addState(store))
	node.OnTransition(func(ctx context.Context, t clusterkit.Transition) error {
		return store.Transition(ctx, state.Transition{
			Partition: t.Partition, Epoch: t.Epoch, Session: t.Session, After: t.After, Reason: t.Reason,
			HasPrimary: t.Primary != nil,
		})
	})
	node.OnSplit(func(ctx context.Context, split clusterkit.Split) error {
		return store.Split(ctx, split.From, split.Into, split.Locate)
	})
	return &State[T]{store}
}

func (o *StateOptions[T]) validate(name string) error {
	switch typ := reflect.TypeFor[T](); {
	case !textcheck.IsID(name) || len(name) > state.MaxNameBytes:
		return fmt.Errorf("the name is invalid: use 1 to %d of A-Z a-z 0-9 . _ -", state.MaxNameBytes)
	case typ.Kind() != reflect.Pointer && typ.Kind() != reflect.Map && typ.Kind() != reflect.Interface:
		return fmt.Errorf("a change of a %v would not last: use a pointer to it", typ)
	case o.New == nil || o.Save == nil || o.Load == nil:
		return errors.New("a function is nil: set New, Save and Load")
	case o.Interval < 0 || o.MaxBytes < 0:
		return errors.New("a limit is negative: leave Interval or MaxBytes 0 for the default")
	}
	return nil
}

// Update calls f with the value of a partition, and returns its error. No other call uses that value concurrently.
// What f changes stays changed, even if it fails. It must not keep the value, or call the same State.
// If it calls a function, a route or a table, splits fail while such calls run.
//
// ctx selects the partition. It is or derives from the context of a function, a query, a routed request or a job.
// Update returns ErrInvalid for any other context, and ErrNotPrimary if that work has lost its partition. It returns
// the error of ctx if that ends a wait for another call or for Save. After any of these, f has not run. A job that a
// planned move has canceled can still use the value, with context.WithoutCancel.
func (s *State[T]) Update(ctx context.Context, f func(value T) error) error {
	return s.store.Access(ctx, true, f)
}

// View is like Update for an f that changes nothing. Such calls run concurrently, and cause no checkpoint.
func (s *State[T]) View(ctx context.Context, f func(value T) error) error {
	return s.store.Access(ctx, false, f)
}
