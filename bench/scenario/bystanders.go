package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
)

const (
	// hangsPerCluster keeps the cluster from marking its leaders as flapping, which would leave them no partitions.
	hangsPerCluster = 4
	// bystanderPartitions cannot be spread evenly over four nodes or five, so balancing has something to do.
	bystanderPartitions = 18
	// hangDuration outlasts the default Failover.RideThrough, so that work without a lease would have ended.
	hangDuration = 5 * time.Second
	// attemptInterval is the resolution of the measured failover times.
	attemptInterval = 20 * time.Millisecond
)

var bystandersCommand = command.Command{
	Name:    "bystanders",
	Summary: "hang the Raft leader under CPU load, and count the work that ends on the other nodes",
	Setup: func(flags command.Flags) command.Run {
		hangs := flags.Int("hangs", 20, "number of hangs")
		kill := flags.Bool("kill", false, "kill the leader instead")
		return func(ctx context.Context, env *command.Env) error {
			loss := fault.Pause
			if *kill {
				loss = fault.Kill
			}
			for left := *hangs; left > 0; left -= hangsPerCluster {
				spec := cluster.Spec{Partitions: bystanderPartitions}
				err := env.With(ctx, system.Working, spec, func(ctx context.Context, t *command.Trial) error {
					for range min(left, hangsPerCluster) {
						if err := loseLeader(ctx, t, loss); err != nil {
							return err
						}
					}
					return nil
				})
				if err != nil {
					return err
				}
			}
			return nil
		}
	},
}

// loseLeader starts work on the followers, applies the fault to the leader, and reports which work has ended.
func loseLeader(ctx context.Context, t *command.Trial, loss fault.Fault) (err error) {
	if err := t.Settle(ctx); err != nil {
		return err
	}
	leader, err := t.Cluster.Leader(ctx)
	if err != nil {
		return err
	}
	keys, err := keyOfEachNode(ctx, t)
	if err != nil {
		return err
	}
	b := newBystanders(ctx, t.Cluster.Running(leader))
	defer b.close()
	if err := b.startWork(keys); err != nil {
		return err
	}

	var faults fault.Active
	defer func() { err = errors.Join(err, faults.Heal(ctx)) }()
	for _, f := range []fault.Fault{fault.CPULoad, loss} {
		heal, err := t.Inject(ctx, f, leader)
		if err != nil {
			return err
		}
		faults = append(faults, heal)
	}
	failed := time.Now()
	if err := b.awaitResponse(keys[leader]); err != nil {
		return err
	}
	t.AddDuration("failover of requests", time.Since(failed))
	if err := b.awaitAllJobs(); err != nil {
		return err
	}
	t.AddDuration("failover of jobs", time.Since(failed))
	time.Sleep(hangDuration - time.Since(failed))

	ended, err := b.endedWork()
	var total int
	for _, kind := range workKinds {
		t.AddCost("ended on other nodes: "+kind, kind, float64(ended[kind]))
		total += ended[kind]
	}
	if total > 0 {
		t.Check("no work ends on other nodes", fmt.Errorf("the loss of %s has ended %v", leader.ID, ended))
	} else {
		t.Check("no work ends on other nodes", nil)
	}
	return err
}

// keyOfEachNode returns a key for each node, of which it is the primary.
func keyOfEachNode(ctx context.Context, t *command.Trial) (map[*cluster.Node]string, error) {
	ownerOf, err := t.Owners(ctx)
	if err != nil {
		return nil, err
	}
	keys := make(map[*cluster.Node]string)
	for i := range 1000 {
		key := fmt.Sprint("key-", i)
		keys[ownerOf(key)] = key
	}
	if len(keys) != len(t.Nodes()) {
		return nil, fmt.Errorf("only %d nodes are primaries", len(keys))
	}
	return keys, nil
}

var workKinds = []string{"jobs", "locks", "streams", "requests"}

// bystanders are the nodes of system.Working that do not fail, and the work on them.
type bystanders struct {
	nodes  []*cluster.Node
	http   *http.Client
	ctx    context.Context
	cancel context.CancelFunc
	calls  sync.WaitGroup
	jobs   map[*cluster.Node][]int // the jobs that ran before the fault

	mu    sync.Mutex
	ended map[string]int // by kind, except for jobs
}

func newBystanders(ctx context.Context, nodes []*cluster.Node) *bystanders {
	b := &bystanders{nodes: nodes, http: &http.Client{Transport: new(http.Transport)}, ended: make(map[string]int)}
	b.ctx, b.cancel = context.WithTimeout(ctx, time.Minute)
	return b
}

func (b *bystanders) close() {
	b.cancel()
	b.calls.Wait()
	b.http.CloseIdleConnections()
}

// startWork gives each node a lock. It also starts a stream and a request there, both directly and through another
// node.
func (b *bystanders) startWork(keys map[*cluster.Node]string) (err error) {
	for i, node := range b.nodes {
		query := "?key=" + keys[node]
		b.keepOpen("locks", node.URL(cluster.KV, "/lock"+query))
		for _, entry := range []*cluster.Node{node, b.nodes[(i+1)%len(b.nodes)]} {
			b.keepOpen("streams", entry.URL(cluster.KV, "/stream"+query))
			b.keepOpen("requests", entry.URL(cluster.KV, "/request"+query))
		}
	}
	// An ordinary request cannot tell its client that it has arrived. The random part keeps the fault from always
	// coming at the same point between two lease renewals, which decides how long the failover takes.
	time.Sleep(time.Second + rand.N(200*time.Millisecond)) //#nosec G404 -- the delay is no secret
	b.jobs, err = b.listJobs()
	return err
}

// keepOpen sends a request that should not end, and counts it if it does.
func (b *bystanders) keepOpen(kind, url string) {
	b.calls.Go(func() {
		_ = b.get(url) // Every outcome is an end.
		b.mu.Lock()
		defer b.mu.Unlock()
		b.ended[kind]++
	})
}

func (b *bystanders) get(url string) error {
	request, err := http.NewRequestWithContext(b.ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := b.http.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode == http.StatusOK {
		return err
	}
	return errors.New(response.Status)
}

// awaitResponse waits until a request for the key succeeds. The attempts overlap, because those that reach a hung
// node wait for its failover.
func (b *bystanders) awaitResponse(key string) error {
	var hasSucceeded atomic.Bool
	for i := 0; !hasSucceeded.Load() && b.ctx.Err() == nil; i++ {
		url := b.nodes[i%len(b.nodes)].URL(cluster.KV, "/id?key="+key)
		b.calls.Go(func() {
			if b.get(url) == nil {
				hasSucceeded.Store(true)
			}
		})
		time.Sleep(attemptInterval)
	}
	return b.ctx.Err()
}

// awaitAllJobs waits until the nodes run the jobs of all partitions.
func (b *bystanders) awaitAllJobs() error {
	for {
		jobs, err := b.listJobs()
		count := 0
		for _, numbers := range jobs {
			count += len(numbers)
		}
		if err != nil || count == bystanderPartitions {
			return err
		}
		time.Sleep(attemptInterval)
	}
}

func (b *bystanders) listJobs() (map[*cluster.Node][]int, error) {
	jobs := make(map[*cluster.Node][]int)
	for _, node := range b.nodes {
		var numbers []int
		if err := node.Do(b.ctx, http.MethodGet, cluster.KV, "/jobs", nil, &numbers); err != nil {
			return nil, err
		}
		jobs[node] = numbers
	}
	return jobs, nil
}

// endedWork returns how much of the work of startWork has ended, by kind.
func (b *bystanders) endedWork() (map[string]int, error) {
	running, err := b.listJobs()
	b.mu.Lock()
	defer b.mu.Unlock()
	ended := map[string]int{"locks": b.ended["locks"], "streams": b.ended["streams"], "requests": b.ended["requests"]}
	for node, numbers := range b.jobs {
		for _, number := range numbers {
			if !slices.Contains(running[node], number) {
				ended["jobs"]++
			}
		}
	}
	return ended, err
}
