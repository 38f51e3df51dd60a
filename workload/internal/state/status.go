package state

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Workload returns what the node's record lists for the state.
func (s *Store[T]) Workload() topology.Workload { return s.workload }

// Stats describes the checkpoints as a job, which runs in each partition that this node serves.
func (s *Store[T]) Stats() ckhttp.WorkloadStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return ckhttp.WorkloadStats{Workload: s.workload, Running: len(s.rounds), Failures: s.failedCheckpoints.Load()}
}

// Problem describes the partitions whose checkpoints keep failing. It returns false if there are none.
func (s *Store[T]) Problem() (topology.ServiceProblem, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return failures.JobProblem(time.Now(), s.config.NodeID, s.workload, s.rounds)
}

// noteCheckpoint adds the result of a checkpoint to those of its partition.
func (s *Store[T]) noteCheckpoint(results *failures.Run, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		*results = failures.Run{}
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
	send(prometheus.CounterValue, "losses_total", "Partitions that this node has started empty because no copy was "+
		"left, or from an old checkpoint because a planned handover had failed.", float64(s.losses.Load()))
}
