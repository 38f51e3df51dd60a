package faults

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	bulkValueBytes = 32 << 10
	// coldKeys is the number of bulk values after which every node has flushed the first ones to a file.
	coldKeys = 1500
	// missedKeys is the number of bulk values that exceeds the log that a node keeps in memory.
	missedKeys = 2500
	// repairTimeout limits a bulk load, a verification, or the copies that follow a fault.
	repairTimeout = time.Minute
)

// bulk is a set of large values that cannot be compressed.
type bulk struct {
	t      *trial
	client cluster.Client
	keys   int
	seed   uint64
}

// newBulk returns an empty set. The caller must call remove, so that a soak does not accumulate data.
func newBulk(t *trial) *bulk {
	return &bulk{t: t, client: dialTable(t), seed: t.rng.Uint64()}
}

func bulkKey(i int) string { return "bulk-" + strconv.Itoa(i) }

func (b *bulk) value(i int) string {
	var seed [32]byte
	copy(seed[:], fmt.Sprint(b.seed, i))
	raw := make([]byte, base64.StdEncoding.DecodedLen(bulkValueBytes))
	_, _ = rand.NewChaCha8(seed).Read(raw) // never fails
	return base64.StdEncoding.EncodeToString(raw)
}

func (b *bulk) forEach(action string, count int, f func(ctx context.Context, i int) error) error {
	const workers = 2 // leaves CPU time for the leases of five nodes
	err := b.t.within(repairTimeout, func(ctx context.Context) error {
		return workload.ForEach(ctx, workers, count, f)
	})
	if err != nil {
		return fmt.Errorf("%s %d large values: %w", action, count, err)
	}
	return nil
}

// add writes count more values.
func (b *bulk) add(count int) {
	first := b.keys
	b.keys += count
	b.t.must(b.forEach("write", count, func(ctx context.Context, i int) error {
		return b.client.Set(ctx, bulkKey(first+i), b.value(first+i))
	}))
}

// requireReadable reads every value once, without retries.
func (b *bulk) requireReadable() {
	b.t.must(b.forEach("read", b.keys, func(ctx context.Context, i int) error {
		value, err := b.client.Get(ctx, bulkKey(i))
		if err == nil && value != b.value(i) {
			return fmt.Errorf("%s has a wrong value of %d bytes", bulkKey(i), len(value))
		}
		return err
	}))
}

func (b *bulk) remove() {
	err := b.forEach("delete", b.keys, func(ctx context.Context, i int) error {
		return b.client.Delete(ctx, bulkKey(i))
	})
	b.t.check("scenario", errors.Join(err, b.client.Close()))
}

// finding is an entry of the response to POST /verify. Earlier commits lack tableapi.Finding.
type finding struct {
	Kind, Node, Detail string
	Partition          int
	Repaired           bool
}

// verify has the cluster read and compare all replicas, and returns what it has found.
func verify(t *trial) []finding {
	var body []byte
	t.must(t.within(repairTimeout, func(ctx context.Context) error {
		return t.Running()[0].Do(ctx, http.MethodPost, cluster.HTTP, "/verify", nil, &body)
	}))
	lines := bytes.Split(bytes.TrimSpace(body), []byte("\n"))
	var last struct {
		Done     bool
		Findings []finding
	}
	t.must(json.Unmarshal(lines[len(lines)-1], &last))
	t.require(last.Done, "the verification has ended early")
	return last.Findings
}

// requireIntact waits until all replicas are in sync, and requires that they are undamaged and equal.
func requireIntact(t *trial) {
	t.must(t.agree(repairTimeout))
	findings := verify(t)
	t.require(len(findings) == 0, "the verification has found %+v", findings)
}

// rot flips a bit in a different value on each of the running victims. No request may fail, and no node may exit.
func rot(t *trial, victims ...*cluster.Node) {
	data := newBulk(t)
	defer data.remove()
	data.add(coldKeys)
	t.must(t.agree(recoveryTimeout))

	t.start = time.Now()
	next := 0
	// A running compaction may replace a file that it has read before the change, so the damage can disappear.
	t.must(t.poll(repairTimeout, "a node to find the damage", func() error {
		before := countDamageReports(victims)
		for _, n := range victims {
			next = data.rotOneValue(n, next) + 1
		}
		verify(t)
		if countDamageReports(victims) == before {
			return errors.New("no log reports damage")
		}
		return nil
	}))
	data.requireReadable()
	requireIntact(t)
	t.addDuration("found, repaired and verified", time.Since(t.start))
	t.must(t.clients.since(t.start).Err())
	t.require(len(t.Running()) == nodeCount, "only %d nodes are running", len(t.Running()))
	t.addSlowestWrite()
}

// rotOneValue damages the first value from the given index on that the node has in a file, and returns its index.
func (b *bulk) rotOneValue(n *cluster.Node, first int) int {
	const candidates, prefixBytes = 100, 32
	for i := first; i < first+candidates; i++ {
		changed, err := fault.RotValue(n, []byte(b.value(i)[:prefixBytes]))
		b.t.must(err)
		if changed {
			return i
		}
	}
	b.t.must(fmt.Errorf("%s has none of %d values in its files", n.ID, candidates))
	return first
}

func countDamageReports(nodes []*cluster.Node) (count int) {
	for _, n := range nodes {
		count += strings.Count(n.Output(), `msg="storage found a damaged file"`)
	}
	return count
}

// loseFiles deletes the log or the data files of a killed node. The node must start, and copy its replicas again.
func loseFiles(t *trial) {
	data := newBulk(t)
	defer data.remove()
	data.add(coldKeys)
	t.must(t.agree(recoveryTimeout))

	n := t.follower()
	t.inject(fault.Kill, n)
	patterns := []string{fault.TableLog[0], fault.TableFiles}
	pattern := patterns[t.rng.IntN(len(patterns))]
	paths, err := filepath.Glob(n.DataPath(pattern))
	t.must(err)
	t.require(len(paths) > 0, "%s has no file %s", n.ID, pattern)
	for _, path := range paths {
		t.must(os.Remove(path))
	}
	t.must(n.Start())
	t.must(t.within(readyTimeout, n.WaitReady))
	requireIntact(t)
	data.requireReadable()
}

// catchUp doubles the data while a node is down. The node must receive little more than it has missed.
func catchUp(t *trial) {
	const maxRatio = 1.5
	data := newBulk(t)
	defer data.remove()
	data.add(missedKeys)
	t.must(t.agree(recoveryTimeout))

	// Without rebalancing, the node receives nothing but its own partitions.
	t.must(t.post("/rebalance/pause", map[string]string{"reason": "fault"}))
	defer func() { t.check("scenario", t.post("/rebalance/resume", nil)) }()
	n := t.follower()
	missed := missedKeys * bulkValueBytes * countReplicas(t.topology(), n) / partitions
	before := receivedBytes(t, n)
	t.start = time.Now()
	t.inject(fault.Kill, n)
	t.waitFailover(failoverTimeout, n)
	data.add(missedKeys)
	t.must(n.Start())
	t.must(t.within(readyTimeout, n.WaitReady))
	t.must(t.agree(repairTimeout))

	ratio := float64(receivedBytes(t, n)-before) / float64(missed)
	t.metrics.Add(t.name, report.Metric{Name: "received bytes per missed byte"}, ratio)
	t.require(ratio <= maxRatio, "%s has received %.2f times the %d bytes that it missed", n.ID, ratio, missed)
	requireIntact(t)
}

// receivedBytes returns the bytes that the emulated host of a running node has received from other hosts.
func receivedBytes(t *trial, n *cluster.Node) (total int64) {
	devices, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", n.PID()))
	t.must(err)
	for line := range strings.Lines(string(devices)) {
		name, counters, isDevice := strings.Cut(strings.TrimSpace(line), ":")
		if isDevice && name != "lo" {
			received, err := strconv.ParseInt(strings.Fields(counters)[0], 10, 64)
			t.must(err)
			total += received
		}
	}
	return total
}

// countReplicas returns the number of replicas that are assigned to a node, including learners.
func countReplicas(doc *api.Document, n *cluster.Node) (count int) {
	for _, holders := range cluster.Holders(doc) {
		if slices.Contains(holders, n.ID) {
			count++
		}
	}
	return count
}

// exceedWatermark leaves little space on a node's disk. The node must give up replicas, and get them back afterwards.
func exceedWatermark(t *trial) {
	const diskMebibytes, freePercent = 512, 2
	data := newBulk(t)
	defer data.remove()
	data.add(coldKeys)
	t.must(t.agree(recoveryTimeout))

	n := t.follower()
	before := countReplicas(t.topology(), n)
	heal := t.inject(fault.NearlyFullDisk(diskMebibytes, freePercent), n)
	t.start = time.Now()
	waitForReplicas(t, n, "fewer replicas", func(count int) bool { return count < before })
	t.addDuration("replicas moved", time.Since(t.start))
	t.must(heal(t.ctx))
	const fairShare = 3 * partitions / nodeCount
	waitForReplicas(t, n, "its share of the replicas", func(count int) bool { return count >= fairShare })
	requireIntact(t)
	data.requireReadable()
}

// waitForReplicas waits until the cluster is healthy, nothing moves, and the node's replica count is accepted.
func waitForReplicas(t *trial, n *cluster.Node, what string, accept func(count int) bool) {
	t.must(t.within(repairTimeout+t.backoff, func(ctx context.Context) error {
		return t.Wait(ctx, n.ID+" to have "+what, func(v cluster.Views) bool {
			accepted := v.All(func(doc *api.Document) bool { return accept(countReplicas(doc, n)) })
			return accepted && v.Healthy() && v.NoMoves()
		})
	}))
}
