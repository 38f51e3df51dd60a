package scenario

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/ring"
)

var lossCommand = command.Command{
	Name:    "loss",
	Summary: "check that the async example reports every acknowledged write that it loses",
	Setup: func(flags command.Flags) command.Run {
		n := newNemesis(flags, "kill,pause,partition,drop-outbound,join,drain,mixed,none")
		rounds := flags.Int("rounds", 16, "number of rounds")
		return func(ctx context.Context, env *command.Env) error {
			if err := n.prepare(ctx, env, system.Async.Programs...); err != nil {
				return err
			}
			return env.With(ctx, system.Async, n.spec, func(ctx context.Context, t *command.Trial) error {
				return runLoss(ctx, t, n, *rounds)
			})
		}
	},
}

func runLoss(ctx context.Context, t *command.Trial, n *nemesis, rounds int) error {
	if err := t.Settle(ctx); err != nil {
		return err
	}
	var written check.Acknowledged
	losses := newLossChecker()
	for round := range rounds {
		name := fmt.Sprintf("round %d, fault %s", round, n.faultName(round))
		before := written.Len()
		if err := writeLossRound(ctx, t, n, round, &written); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if count := written.Len() - before; count < minOperations {
			return fmt.Errorf("%s: only %d writes were acknowledged, want at least %d", name, count, minOperations)
		}
		l, err := losses.measure(ctx, t, &written)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		t.Logf("%s: %d writes acknowledged so far; %v", name, written.Len(), l)
		if err := l.err(); err != nil {
			t.Check(name, err)
			return nil
		}
	}
	t.Check("every loss was reported", nil)
	return nil
}

// writeLossRound has half of the clients write batches of 50 keys, and the others single keys.
func writeLossRound(ctx context.Context, t *command.Trial, n *nemesis, round int, written *check.Acknowledged) error {
	writers := make([]workload.Func, n.clients)
	for i := range writers {
		linger, batchSize := time.Millisecond, 50
		if i%2 == 1 {
			linger, batchSize = 0, 1
		}
		client, err := system.DialAsync(t.Cluster, linger)
		if err != nil {
			return err
		}
		defer func() { _ = client.Close() }() // a write that fails here was never acknowledged
		writers[i] = func(_ context.Context, op *workload.Op) (err error) {
			keys := make([]string, batchSize)
			for k := range keys {
				keys[k] = op.Key + "-" + strconv.Itoa(k)
				err = errors.Join(err, client.Set(keys[k], "value of "+keys[k]))
			}
			if err := errors.Join(err, client.Flush()); err != nil {
				return err
			}
			for _, key := range keys {
				written.Add(key, "value of "+key)
			}
			return nil
		}
	}
	load := workload.Config{Keys: workload.Unique(strconv.Itoa(round) + "-"), Pause: 5 * time.Millisecond}
	write := func(ctx context.Context, op *workload.Op) error { return writers[op.Worker](ctx, op) }
	return n.round(ctx, t, round, load, write)
}

// lossChecker compares the missing writes with the failovers that the nodes have logged.
//
// Each measurement first waits until all writes are replicated. A write that it finds must therefore never
// disappear. A failover explains only losses in its own partition, of writes since the previous measurement.
type lossChecker struct {
	// found reports for each key whether the previous measurement found it.
	found map[string]bool
	// counted has the number of failovers of each partition that explain no further loss.
	counted map[string]int
}

func newLossChecker() *lossChecker {
	return &lossChecker{found: make(map[string]bool), counted: make(map[string]int)}
}

// loss is the result of one measurement.
type loss struct {
	// failovers counts all reported failovers since the cluster has started.
	failovers int
	// missing and allowed count the writes since the previous measurement, by partition.
	missing, allowed map[string]int
	// vanished has the missing keys that the previous measurement found.
	vanished []string
}

// expectLosslessFailover declares that the next failover of a node's partitions must lose nothing.
// Call it after measure, and kill the node before the next write.
func (c *lossChecker) expectLosslessFailover(doc *api.Document, node string) {
	for id, p := range doc.Cluster.PartitionMap.Partitions {
		if p.PrimaryNode == node {
			c.counted[id]++
		}
	}
}

// measure reads all acknowledged writes. No write may be in flight. It takes the failovers from the logs,
// because a killed node forgets the events that it serves over HTTP.
func (c *lossChecker) measure(ctx context.Context, t *command.Trial, written *check.Acknowledged) (*loss, error) {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	if t.System.Name == system.Async.Name {
		if err := cluster.Poll(ctx, "replication", func() error { return checkNoLag(ctx, t.Cluster) }); err != nil {
			return nil, err
		}
	}
	client, err := t.NewClient(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	missing, err := written.Missing(ctx, client)
	if err != nil {
		return nil, err
	}
	failovers := make(map[string]int)
	for _, n := range t.Nodes() {
		if err := countFailovers(failovers, n.Output()); err != nil {
			return nil, err
		}
	}
	locate, err := newPartitionLocator(ctx, t.Cluster)
	if err != nil {
		return nil, err
	}
	return c.compare(written.Keys(), missing, failovers, locate), nil
}

// compare returns the loss since the previous call. The arguments cover the whole life of the cluster.
func (c *lossChecker) compare(written, missing []string, failovers map[string]int, locate func(string) string) *loss {
	l := &loss{missing: make(map[string]int), allowed: make(map[string]int)}
	for _, key := range missing {
		found, measured := c.found[key]
		if found {
			l.vanished = append(l.vanished, key)
		} else if !measured {
			l.missing[locate(key)]++
		}
	}
	newWrites := make(map[string]int)
	for _, key := range written {
		if _, measured := c.found[key]; !measured {
			newWrites[locate(key)]++
		}
		c.found[key] = true
	}
	for _, key := range missing {
		c.found[key] = false
	}
	for partition, count := range failovers {
		l.failovers += count
		if count > c.counted[partition] {
			l.allowed[partition] = min(newWrites[partition], (count-c.counted[partition])*maxLostWrites)
			c.counted[partition] = count
		}
	}
	return l
}

// newPartitionLocator returns a function from a key without a hash tag to the ID of its partition.
func newPartitionLocator(ctx context.Context, c *cluster.Cluster) (func(key string) string, error) {
	doc, err := c.Topology(ctx)
	if err != nil {
		return nil, err
	}
	hash, err := ring.ParseHash(doc.HashConfig.Algorithm)
	if err != nil {
		return nil, err
	}
	locator, err := ring.NewLocator(hash, doc.HashConfig.Modulo)
	if err != nil {
		return nil, err
	}
	return func(key string) string { return fmt.Sprintf(doc.HashConfig.Format, locator.Locate(key)) }, nil
}

// checkNoLag returns an error unless every in-sync replica of examples/async has all entries of its primary.
func checkNoLag(ctx context.Context, c *cluster.Cluster) error {
	for _, n := range c.Running() {
		var stats struct {
			Partitions []struct {
				Partition string
				Followers map[string]struct {
					InSync     bool   `json:"in_sync"`
					LagEntries uint64 `json:"lag_entries"`
				}
			}
		}
		if err := n.Do(ctx, http.MethodGet, cluster.KV, "/kv/stats", nil, &stats); err != nil {
			return err
		}
		for _, p := range stats.Partitions {
			for id, follower := range p.Followers {
				if follower.InSync && follower.LagEntries > 0 {
					return fmt.Errorf("%s lags by %d entries of %s", id, follower.LagEntries, p.Partition)
				}
			}
		}
	}
	return nil
}

var lossEvent = regexp.MustCompile(`msg="writes may be lost" event=failover (?:partition=(\S+))?`)

// maxLostWrites is the number of writes that one failover may lose. A PrimaryOnly table may lose
// about 1 MiB per partition, and every write of the harness has at least 16 bytes.
const maxLostWrites = 1 << 20 / 16

// countFailovers adds the failovers in a log to the counts by partition.
func countFailovers(counts map[string]int, log string) error {
	for _, event := range lossEvent.FindAllStringSubmatch(log, -1) {
		if event[1] == "" {
			return fmt.Errorf("a failover event lacks its partition: %s", strings.TrimSpace(event[0]))
		}
		counts[event[1]]++
	}
	return nil
}

// err returns an error if a replicated write is missing, or a partition has lost more writes than its failovers allow.
func (l *loss) err() error {
	if len(l.vanished) > 0 {
		return fmt.Errorf("%d writes were lost after their replication, such as %q", len(l.vanished), l.vanished[0])
	}
	for partition, count := range l.missing {
		if count > l.allowed[partition] {
			return fmt.Errorf("%s lost %d acknowledged writes, and its reported failovers allow %d",
				partition, count, l.allowed[partition])
		}
	}
	return nil
}

func (l *loss) String() string {
	total := func(byPartition map[string]int) (sum int) {
		for _, count := range byPartition {
			sum += count
		}
		return sum
	}
	text := fmt.Sprintf("%d missing", total(l.missing)+len(l.vanished))
	if l.failovers > 0 {
		text += fmt.Sprintf("; the %d reported failovers allow up to %d", l.failovers, total(l.allowed))
	}
	return text
}
