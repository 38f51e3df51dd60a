package matrix

import (
	"context"
	"encoding/json/v2"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

// checkpointInterval is the default of StateOptions.Interval.
const checkpointInterval = time.Second

// stateLog records what the states of all processes of a world have done. It is safe for concurrent use.
//
// The ledger takes a write for copied once it is acknowledged. A state promises less, so the failure of a primary
// excuses the writes of its last interval, and those that it makes until the network heals.
type stateLog struct {
	ledger *ledger

	mu sync.Mutex
	// written has the time of each write.
	written map[string]time.Time
	// isCutOff has the IDs of the nodes whose checkpoints may not arrive.
	isCutOff map[string]bool
	// losses has the calls of OnLoss.
	losses []stateLoss
}

// stateLoss is the loss of one of several partitions.
type stateLoss struct{ partition, partitions int }

func newStateLog(l *ledger) *stateLog {
	return &stateLog{ledger: l, written: make(map[string]time.Time), isCutOff: make(map[string]bool)}
}

func (l *stateLog) write(node *clusterkit.ClusterKit, key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.written[key] = time.Now()
	if l.isCutOff[node.GetMyNodeID()] {
		l.ledger.expose(key)
	}
}

// crash excuses the recent writes of the partitions that a node leads.
func (l *stateLog) crash(node *clusterkit.ClusterKit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, at := range l.written {
		p, err := node.GetPartition(key)
		if err == nil && p.Primary == node.GetMyNodeID() && time.Since(at) <= checkpointInterval {
			l.ledger.expose(key)
		}
	}
}

// cutOff is like crash, and also excuses the node's later writes, until heal.
func (l *stateLog) cutOff(node *clusterkit.ClusterKit) {
	l.mu.Lock()
	l.isCutOff[node.GetMyNodeID()] = true
	l.mu.Unlock()
	l.crash(node)
}

func (l *stateLog) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.isCutOff)
}

// reportLoss records a call of OnLoss. It returns false if there was nothing to lose yet.
func (l *stateLog) reportLoss(loss stateLoss) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.losses = append(l.losses, loss)
	return len(l.written) > 0
}

// lossesOf counts the calls of OnLoss for a partition, and for those from which it was split.
func (l *stateLog) lossesOf(partition int) (count uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, loss := range l.losses {
		if partition%loss.partitions == loss.partition {
			count++
		}
	}
	return count
}

// keySet is the state of one partition.
type keySet map[string]bool

// statesApp is the feature "states". Its calls add their keys to a state. The smaller release cannot split that, and
// the larger one has a second state.
type statesApp struct {
	t           *testing.T
	add, lookUp *workload.Func[string, bool]
	list        *workload.Query[struct{}, []string]
}

func declareStates(p process) app {
	options := workload.StateOptions[keySet]{
		New:  func() keySet { return keySet{} },
		Save: func(keys keySet, w io.Writer) error { return json.MarshalWrite(w, keys) },
		Load: func(r io.Reader) (keys keySet, err error) {
			err = json.UnmarshalRead(r, &keys)
			return keys, err
		},
	}
	if p.release != smallerRelease {
		options.Split = splitKeySet
	}
	if p.release == largerRelease {
		workload.NewState(p.node, "extra", options)
	}
	options.OnLoss = func(partition int, _ keySet) {
		if !p.states.reportLoss(stateLoss{partition, len(p.node.Snapshot().Partitions)}) {
			p.t.Errorf("%s reports the loss of partition %d in a new cluster", p.node.GetMyNodeID(), partition)
		}
	}
	state := workload.NewState(p.node, "keys", options)

	add := func(ctx context.Context, _ clusterkit.FencingToken, key string) (bool, error) {
		return true, state.Update(ctx, func(keys keySet) error {
			keys[key] = true
			p.states.write(p.node, key)
			return nil
		})
	}
	lookUp := func(ctx context.Context, _ clusterkit.FencingToken, key string) (found bool, err error) {
		err = state.View(ctx, func(keys keySet) error {
			found = keys[key]
			return nil
		})
		return found, err
	}
	list := func(ctx context.Context, _ clusterkit.FencingToken, _ struct{}) (all []string, err error) {
		err = state.View(ctx, func(keys keySet) error {
			all = slices.Collect(maps.Keys(keys))
			return nil
		})
		return all, err
	}
	keyOf := func(key string) string { return key }
	return &statesApp{
		t: p.t, add: workload.NewFunc(p.node, "add", keyOf, add),
		lookUp: workload.NewFunc(p.node, "has", keyOf, lookUp), list: workload.NewQuery(p.node, "list", list),
	}
}

func splitKeySet(keys keySet, moves func(key string) bool) keySet {
	moved := keySet{}
	for key := range keys {
		if moves(key) {
			moved[key] = true
			delete(keys, key)
		}
	}
	return moved
}

// call does not retry, so that a planned event shows every failure.
func (a *statesApp) call(ctx context.Context, key string) error {
	_, err := a.add.Call(ctx, key)
	return err
}

func (a *statesApp) has(ctx context.Context, key string) (bool, error) {
	found, err := a.lookUp.Call(ctx, key)
	return found, checked(a.t, err)
}

// writeSteadily gives each partition of a state writes of every age, for at least two intervals. A failure that follows
// then shows how old the last checkpoint is. The duration is random, so that each run meets another age.
func (w *world) writeSteadily() {
	if !w.feature.hasStates {
		return
	}
	e := w.load.entryOf(w.anyNode())
	end := time.Now().Add(2*checkpointInterval + rand.N(2*checkpointInterval))
	for ; time.Now().Before(end); time.Sleep(checkpointInterval / 10) {
		w.must("write", w.inEachPartition(e, func(key string) error { return w.load.call(e, key) }))
	}
}
