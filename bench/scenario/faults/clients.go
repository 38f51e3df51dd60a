package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// Each initial node has a client that never leaves it. Five more clients change nodes after an error.
	clientCount   = nodeCount + 5
	keysPerClient = 6
	// requestTimeout is longer than the time after which a node gives up on a request.
	requestTimeout = 7 * time.Second
)

// clients is the load of a trial. Samples are labelled with the node that received the request.
//
// Each key has one writer, which abandons the key after a write with an unknown outcome. Nodes
// retry writes internally, and the example does not promise to order a retry before later writes.
type clients struct {
	*workload.Load
	cluster   *cluster.Cluster
	history   *check.History
	falseAcks bool
	prefix    string
	position  [clientCount]int // the index of each client's node

	mu   sync.Mutex
	keys [clientCount * keysPerClient]string
	// abandoned has the keys that no client writes any more. A fault is most likely to have affected these.
	abandoned []string
}

func startClients(ctx context.Context, c *cluster.Cluster, prefix string, seed uint64, falseAcks bool) *clients {
	l := &clients{cluster: c, history: check.NewHistory(), falseAcks: falseAcks, prefix: prefix}
	for i := range l.keys {
		l.keys[i] = fmt.Sprintf("%s-%d", prefix, i)
	}
	for i := range l.position {
		l.position[i] = i % nodeCount
	}
	config := workload.Config{Workers: clientCount, Pause: 12 * time.Millisecond, Timeout: requestTimeout, Seed: seed}
	l.Load = workload.Start(ctx, config, l.operate)
	return l
}

func (l *clients) operate(ctx context.Context, op *workload.Op) (err error) {
	nodes := l.cluster.Nodes()
	n := nodes[l.position[op.Worker]]
	op.Label = n.ID
	op.Write = op.Rand.IntN(10) < 6
	switch {
	case !n.Running():
		err = cluster.ErrNotRunning
	case op.Write:
		slot := op.Worker*keysPerClient + op.Rand.IntN(keysPerClient)
		err = l.write(ctx, n, op.Worker, l.key(slot), strconv.Itoa(op.Sequence))
		if err != nil && !l.falseAcks && !errors.Is(err, cluster.ErrNotApplied) {
			l.mu.Lock()
			l.abandoned = append(l.abandoned, l.keys[slot])
			l.keys[slot] = fmt.Sprintf("%s-%d-%d", l.prefix, slot, op.Sequence)
			l.mu.Unlock()
		}
	default:
		err = l.read(ctx, n, op.Worker, l.key(op.Rand.IntN(len(l.keys))))
	}
	if err != nil && op.Worker >= nodeCount {
		l.position[op.Worker] = op.Rand.IntN(len(nodes))
	}
	return err
}

func (l *clients) key(slot int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.keys[slot]
}

func (l *clients) write(ctx context.Context, n *cluster.Node, client int, key, value string) (err error) {
	_ = l.history.Write(client, key, value, func() error {
		err = system.HTTPClient{n}.Set(ctx, key, value)
		if l.falseAcks {
			return nil
		}
		return err
	})
	return err
}

func (l *clients) read(ctx context.Context, n *cluster.Node, client int, key string) error {
	_, err := l.history.Read(client, key, func() (string, error) { return system.HTTPClient{n}.Get(ctx, key) })
	return err
}

// readAll adds a final read of every key to the history. The clients must have stopped.
func (l *clients) readAll(ctx context.Context) error {
	nodes := l.cluster.Running()
	if len(nodes) == 0 {
		return cluster.ErrNotRunning
	}
	keys := slices.Concat(l.keys[:], l.abandoned)
	next := 0
	return workload.ForEach(ctx, 1, len(keys), func(ctx context.Context, i int) error {
		return cluster.Poll(ctx, "the final read of "+keys[i], func() error {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			next++
			return l.read(ctx, nodes[next%len(nodes)], 0, keys[i])
		})
	})
}

// since returns the completed operations that were sent after start to the given nodes, or to any.
func (l *clients) since(start time.Time, nodes ...*cluster.Node) workload.Result {
	return l.Result().Between(start, time.Now()).Where(func(s workload.Sample) bool {
		return len(nodes) == 0 || slices.ContainsFunc(nodes, func(n *cluster.Node) bool { return n.ID == s.Label })
	})
}
