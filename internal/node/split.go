package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// splitAtOnce is how many partitions an application splits at a time.
	splitAtOnce = 64
	// canSplitTimeout bounds the question whether a node can split its data.
	canSplitTimeout = time.Second
	// slowSplit is how long a split may take without a word in the log: writes wait for it.
	slowSplit = 250 * time.Millisecond
)

// splitter has the application split its data when partitions become two. Until it has, this
// node does not publish the topology which says so: nobody here writes to the halves, and
// what others send for them waits, as for any version that is not applied yet.
type splitter struct {
	mu    sync.Mutex
	split []func(context.Context, hooks.Split) error
	// keepers counts the hooks by which data comes and goes: each needs one that splits it.
	keepers int
	// count is the number of partitions by which the data lies; 0 before that is known.
	count int
	busy  atomic.Bool
}

// OnSplit adds a hook that splits data.
func (n *Node) OnSplit(f func(context.Context, hooks.Split) error) {
	n.splitter.mu.Lock()
	defer n.splitter.mu.Unlock()
	n.splitter.split = append(n.splitter.split, f)
}

// keeps takes note of a hook by which data comes and goes.
func (h *splitter) keeps() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.keepers++
}

// splits reports whether this node's application can split all of its data. A yes is
// remembered on disk with the present number of partitions: whatever becomes of this process,
// the next one knows what is to be split.
func (m *member) splits() bool {
	h := &m.splitter
	if h.busy.Load() {
		return true // it does
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.split) < h.keepers || h.count == 0 {
		return false
	}
	if !m.config.Volatile {
		if err := m.identity.SetPartitions(h.count); err != nil {
			m.logger.Warn("partitions cannot be split", "error", err)
			return false
		}
	}
	return true
}

// splitData has the application's data lie by as many partitions as there are. An error ends the
// node, and others take over.
func (m *member) splitData(ctx context.Context, t *topology.Topology) error {
	h := &m.splitter
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.count == 0 {
		if !m.config.Volatile {
			h.count = m.identity.Partitions()
		}
		h.count = cmp.Or(h.count, len(t.Partitions))
	}
	h.busy.Store(h.count < len(t.Partitions))
	defer h.busy.Store(false)
	for ; h.count < len(t.Partitions); h.count *= 2 {
		m.news.Wake() // whoever leads the cluster goes on meanwhile
		began := time.Now()
		if err := h.run(ctx, t.Hash); err != nil {
			return fmt.Errorf("split the data of %d partitions: %w", h.count, err)
		}
		if !m.config.Volatile {
			if err := m.identity.SetPartitions(2 * h.count); err != nil {
				return err
			}
		}
		if took := time.Since(began); took > slowSplit {
			m.logger.Warn("the application was slow to split its data, and writes had to wait",
				"partitions", 2*h.count,
				"took", took.Round(time.Millisecond))
		}
	}
	return nil
}

// run calls the hooks for all partitions. The caller holds the lock.
func (h *splitter) run(ctx context.Context, hash string) error {
	if len(h.split) < h.keepers {
		return errors.New("this program needs an OnSplit for each OnTransition and OnPartitionChange: " +
			"the one before it had them")
	}
	if len(h.split) == 0 {
		return nil
	}
	by, err := ring.ParseHash(hash)
	if err != nil {
		return err
	}
	locator, err := ring.NewLocator(by, 2*h.count)
	if err != nil {
		return err
	}
	var calls sync.WaitGroup
	turns, errs := make(chan struct{}, splitAtOnce), make([]error, h.count)
	for i := range h.count {
		turns <- struct{}{}
		calls.Go(func() {
			defer func() { <-turns }()
			errs[i] = h.one(ctx, hooks.Split{From: i, Into: i + h.count, Locate: locator.Locate})
		})
	}
	calls.Wait()
	return errors.Join(errs...)
}

// one calls the hooks for a partition.
func (h *splitter) one(ctx context.Context, s hooks.Split) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%s: the function of OnSplit panicked: %v", topology.Name(s.From), p)
		}
	}()
	for _, f := range h.split {
		if err := f(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", topology.Name(s.From), err)
		}
	}
	return nil
}

// canSplit returns the incarnations of the active nodes, if all can split their data. ErrConflict
// names those that cannot.
func (m *member) canSplit(ctx context.Context) (map[string]uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, canSplitTimeout)
	defer cancel()
	type answer struct {
		peer.Identity
		err error
	}
	active := slices.DeleteFunc(slices.Clone(m.store.Topology().Nodes), func(n *topology.Node) bool {
		return n.State != topology.NodeActive
	})
	answers := atOnce(active, func(n *topology.Node) answer {
		if n.UUID == m.record.UUID {
			return answer{m.Identity(), nil}
		}
		id, err := m.client.Identity(ctx, n.RaftAddr)
		return answer{id, err}
	})
	var not []string
	able := make(map[string]uint64)
	for i, a := range answers {
		switch id := active[i].ID; {
		case a.err != nil:
			not = append(not, fmt.Sprintf("%s does not answer (%v)", id, a.err))
		case !a.Splits:
			not = append(not, id+" keeps data that its program cannot split: it needs an OnSplit for each "+
				"OnTransition and OnPartitionChange, and this version of ClusterKit")
		default:
			able[id] = a.Incarnation
		}
	}
	if len(not) > 0 {
		return nil, topology.OutcomeConflict.Errorf("%s", strings.Join(not, "; "))
	}
	return able, nil
}

// SplitPartitions makes two of each partition, and returns when that is so.
func (n *Node) SplitPartitions(ctx context.Context, count int) error {
	ctx, cancel := withDefaultTimeout(ctx, operateTimeout)
	defer cancel()
	if err := n.Operate(ctx, topology.Split{Count: count}); err != nil {
		return err
	}
	return n.await(ctx, func(t *topology.Topology) (bool, error) {
		if t.Splitting == nil && len(t.Partitions) < count {
			return false, topology.OutcomeConflict.Errorf("the split was called off, and nothing has changed: " +
				"a write took too long, or a node was lost; try again")
		}
		return t.Splitting == nil, nil
	}, func() string { return "writes that are under way hold the split up" })
}
