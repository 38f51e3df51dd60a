package state

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// hangTime is how long a checkpoint may wait for the application before that is a problem.
const hangTime = 10 * time.Second

// rounds describes the periodic checkpoints of one partition.
type rounds struct {
	failures.Run
	// waitingSince is when the current one began to wait for Update or Save, or zero.
	waitingSince time.Time
}

// Workload returns what the node's record lists for the state.
func (s *Store[T]) Workload() topology.Workload { return s.workload }

// Counts returns the number of partitions that this node serves, and of the checkpoints that have failed.
func (s *Store[T]) Counts() (running int, failed uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.rounds), s.failedCheckpoints.Load()
}

// Problem describes the partitions whose checkpoints keep failing or hang. It returns false if there are none.
//
// A primary that cannot save keeps serving, because it has the only complete value. One whose value has long been
// locked serves nothing. That counts as a failure of its hook, so the cluster moves the partition.
func (s *Store[T]) Problem() (topology.ServiceProblem, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	runs, hanging, longest := make(map[int]*failures.Run), []int(nil), time.Duration(0)
	for index, r := range s.rounds {
		runs[index] = &r.Run
		if waited := time.Since(r.waitingSince); !r.waitingSince.IsZero() && waited >= hangTime {
			hanging, longest = append(hanging, index), max(longest, waited)
		}
	}
	problem, isFailing := failures.JobProblem(time.Now(), s.config.NodeID, s.workload, runs)
	if len(hanging) > 0 {
		problem.Partition, problem.Partitions = slices.Min(hanging), len(hanging)
		problem.Failures = uint64(len(hanging))
		problem.Error = fmt.Sprintf("state %q: Save or the function of an Update has not returned", s.name)
	}
	if longest >= topology.DefaultRoleChangeTimeout {
		problem.Kind, problem.Workload = topology.ProblemHookFailing, topology.HookFor(topology.RolePrimary)
	}
	return problem, isFailing || len(hanging) > 0
}

// noteWait records that a checkpoint waits for the application, until the caller calls end.
func (s *Store[T]) noteWait(r *rounds) (end func()) {
	set := func(since time.Time) {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.waitingSince = since
	}
	set(time.Now())
	return func() { set(time.Time{}) }
}

// noteLoss tells the operator that a partition has lost its state, or more of it than a crash would.
func (s *Store[T]) noteLoss(index int, cause error) {
	s.losses.Add(1)
	s.config.Logger.Error("a state may have lost changes", "kind", "data_loss", "state", s.name,
		"partition", topology.PartitionID(index), "error", cause)
}

// noteCheckpoint adds the result of a checkpoint to those of its partition.
func (s *Store[T]) noteCheckpoint(results *rounds, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		results.Run = failures.Run{}
		return
	}
	s.failedCheckpoints.Add(1)
	results.Fail(time.Now(), err.Error())
}

// noteReadable records whether this build could read the state of a partition.
func (s *Store[T]) noteReadable(index int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.unreadable, index)
	} else {
		s.unreadable[index] = err
	}
}

// ReadyObstacle implements attach.Workloads.
//
// The node waits for a checkpoint that it could not load, even if it has loaded all others, or another node has taken
// that replica. The rollout would otherwise go on to stop the last node that can.
func (s *Store[T]) ReadyObstacle() string {
	t := s.config.Ownership.Topology()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unreadable) > 0 {
		index := slices.Min(slices.Collect(maps.Keys(s.unreadable)))
		return fmt.Sprintf("this build cannot take %s: %s: fix it or roll it back",
			topology.PartitionID(index), failures.PrintableError(s.unreadable[index].Error()))
	}
	for _, p := range t.Partitions {
		r := p.Replica(s.config.NodeID)
		if r != nil && r.State == topology.ReplicaInSync && p.Primary != "" && !s.shard(p.Index).hasData.Load() {
			return fmt.Sprintf("state %q has no checkpoint of %s yet", s.name, p.ID)
		}
	}
	return ""
}

// SplitObstacle implements attach.Workloads.
func (s *Store[T]) SplitObstacle() string {
	if s.options.Split == nil {
		return fmt.Sprintf("state %q has no function to split it: set StateOptions.Split", s.name)
	}
	return ""
}

// collect sends the metrics that a job lacks.
func (s *Store[T]) collect(out chan<- prometheus.Metric) {
	send := func(kind prometheus.ValueType, name, help string, value float64) {
		desc := prometheus.NewDesc("clusterkit_state_"+name, help, nil, prometheus.Labels{"state": s.name})
		out <- prometheus.MustNewConstMetric(desc, kind, value)
	}
	var bytes int64
	for _, sh := range s.shards.All() {
		bytes += sh.savedBytes.Load()
	}
	send(prometheus.GaugeValue, "checkpoint_bytes", "Memory of the checkpoints that this node keeps as a follower.",
		float64(bytes))
	send(prometheus.CounterValue, "losses_total", "Times that a partition has lost its state, or the changes since "+
		"its last checkpoint for another reason than only a crash.", float64(s.losses.Load()))
}
