package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/scrub/schedule"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const (
	// A node runs the tasks of verifications verifySpeedup times as fast as those in the background, and at least at
	// minVerifyBytesPerSecond.
	verifySpeedup           = 4
	minVerifyBytesPerSecond = 128 << 20
	// maxWorkers limits the partitions that a verification checks at a time.
	maxWorkers       = 16
	progressInterval = time.Second
)

// verification is the state of one call of Verify.
type verification struct {
	*Scrubber
	bytesRead atomic.Int64
	// persistent has the texts of the errors that have outlasted repairTimeout. Later tasks do not wait for them.
	persistent sync.Map

	resultMu          sync.Mutex
	started, finished int // numbers of partitions
	findings          []tableapi.Finding
	// uncompared has the names of the state machines that offer no checksum, once for each partition.
	uncompared []string
}

// Verify checks all replicas of the cluster. It calls progress on the caller's goroutine, at the start and then once
// per second. The error is that of ctx, attach.ErrNotReady or attach.ErrStopped.
func (s *Scrubber) Verify(ctx context.Context, progress func(tableapi.VerifyReport)) (tableapi.VerifyReport, error) {
	t := s.config.Host.Topology()
	if !t.Bootstrapped() {
		return tableapi.VerifyReport{}, attach.ErrNotReady
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.config.Tasks.Context(), cancel)()

	v := &verification{Scrubber: s}
	done := make(chan struct{})
	started := s.config.Tasks.Go(func() {
		defer close(done)
		v.run(ctx, min(len(t.Nodes)+1, maxWorkers))
	})
	if !started {
		return tableapi.VerifyReport{}, attach.ErrStopped
	}
	v.reportUntil(done, progress)
	if s.config.Tasks.Err() != nil {
		return tableapi.VerifyReport{}, attach.ErrStopped
	}
	if ctx.Err() != nil {
		return tableapi.VerifyReport{}, ctx.Err()
	}
	report := v.progress()
	report.Done = true
	report.Partitions = report.Finished
	report.Findings = append(report.Findings, v.findings...)
	slices.Sort(v.uncompared)
	report.UncomparedMachines = slices.Compact(v.uncompared)
	slices.SortStableFunc(report.Findings, func(a, b tableapi.Finding) int {
		return cmp.Compare(a.Partition, b.Partition)
	})
	return report, nil
}

// VerifyPrimary has the primary of a partition read its replica from disk. It returns an error unless all of it is
// intact. The index must exist.
func (s *Scrubber) VerifyPrimary(ctx context.Context, index int) error {
	p := s.partition(index)
	if p.Primary == "" || p.Replica(p.Primary).HasBadData() {
		return errors.New("the partition has no undamaged primary")
	}
	var damage error
	err := s.runTaskOn(ctx, p.Primary, schedule.Task{Kind: schedule.Read, Partition: index}, func(u update) {
		if u.Finding != nil {
			damage = fmt.Errorf("%s: %s", p.Primary, u.Finding.Detail)
		}
	})
	return cmp.Or(damage, err)
}

func (v *verification) reportUntil(done <-chan struct{}, progress func(tableapi.VerifyReport)) {
	for {
		progress(v.progress())
		select {
		case <-time.After(progressInterval):
		case <-done:
			return
		}
	}
}

func (v *verification) progress() tableapi.VerifyReport {
	v.resultMu.Lock()
	defer v.resultMu.Unlock()
	return tableapi.VerifyReport{
		Partitions: len(v.config.Host.Topology().Partitions), Finished: v.finished, Bytes: v.bytesRead.Load(),
		Findings: []tableapi.Finding{},
	}
}

func (v *verification) run(ctx context.Context, workers int) {
	var running sync.WaitGroup
	for range workers {
		running.Go(func() {
			for index, ok := v.startPartition(); ok && ctx.Err() == nil; index, ok = v.startPartition() {
				check := partitionCheck{verification: v, index: index}
				check.run(ctx)
				ofMachines, uncompared := v.config.CompareMachines(ctx, index)
				v.finishPartition(append(check.found, ofMachines...), uncompared)
			}
		})
	}
	running.Wait()
}

// startPartition returns the next partition to check. A split appends its children, so they are checked too.
func (v *verification) startPartition() (index int, ok bool) {
	v.resultMu.Lock()
	defer v.resultMu.Unlock()
	if v.started >= len(v.config.Host.Topology().Partitions) {
		return 0, false
	}
	v.started++
	return v.started - 1, true
}

func (v *verification) finishPartition(findings []tableapi.Finding, uncompared []string) {
	v.resultMu.Lock()
	defer v.resultMu.Unlock()
	v.finished++
	v.findings = append(v.findings, findings...)
	v.uncompared = append(v.uncompared, uncompared...)
}

// partitionCheck is the verification of one partition.
type partitionCheck struct {
	*verification
	index int
	found []tableapi.Finding
}

func (c *partitionCheck) run(ctx context.Context) {
	for _, r := range c.partition(c.index).Replicas {
		if err := c.runWithRetries(ctx, schedule.Read, r.Node); err != nil {
			c.add(tableapi.FindingUnchecked, r.Node, "cannot read the replica: "+err.Error())
		}
		if r.HasBadData() {
			c.add(tableapi.FindingDamaged, r.Node, "the node has reported damage")
		}
	}
	if err := c.runWithRetries(ctx, schedule.Compare, ""); err != nil {
		c.add(tableapi.FindingUnchecked, "", "cannot compare the replicas: "+err.Error())
		return
	}
	// Only undamaged replicas take part in a comparison.
	if !c.has(tableapi.FindingMismatch, "") {
		for i := range c.found {
			c.found[i].Repaired = c.found[i].Kind != tableapi.FindingUnchecked
		}
	}
}

func (c *partitionCheck) has(kind tableapi.FindingKind, node string) bool {
	return slices.ContainsFunc(c.found, func(f tableapi.Finding) bool { return f.Kind == kind && f.Node == node })
}

// add records the first finding of each kind for each node.
func (c *partitionCheck) add(kind tableapi.FindingKind, node, detail string) {
	if !c.has(kind, node) {
		c.found = append(c.found, tableapi.Finding{Kind: kind, Partition: c.index, Node: node, Detail: detail})
	}
}

// runWithRetries runs a task on a replica, or on the current primary if replica is "". It gives up when the task has
// made no progress for repairTimeout.
func (c *partitionCheck) runWithRetries(ctx context.Context, kind schedule.Kind, replica string) error {
	task := schedule.Task{Kind: kind, Partition: c.index}
	lastProgress := time.Now()
	handle := func(u update) {
		c.bytesRead.Add(int64(u.Bytes))
		if u.Task != nil {
			task = *u.Task
			lastProgress = time.Now()
		}
		if u.Finding != nil {
			c.add(u.Finding.Kind, u.Finding.Node, u.Finding.Detail)
		}
	}
	for {
		t := c.config.Host.Topology()
		p := t.Partitions[c.index]
		if replica != "" && p.Replica(replica) == nil {
			return nil // The replica has moved. The comparison reads its successor.
		}
		node := cmp.Or(replica, p.Primary)
		err := checkActive(t, node)
		if err == nil {
			err = c.runTaskOn(ctx, node, task, handle)
		}
		if err == nil {
			return nil
		}
		if time.Since(lastProgress) >= repairTimeout {
			c.persistent.Store(err.Error(), true)
		}
		if _, isPersistent := c.persistent.Load(err.Error()); isPersistent || !wakeup.Sleep(ctx, retryInterval) {
			return err
		}
	}
}

func checkActive(t *topology.Topology, node string) error {
	switch {
	case node == "":
		return errors.New("the partition has no primary")
	case !t.Active(node):
		return fmt.Errorf("%s is down", node)
	}
	return nil
}
