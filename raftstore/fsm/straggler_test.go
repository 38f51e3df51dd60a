package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// jobModel follows the jobs that failed processes may still be running in a random history.
type jobModel struct{ orphans []orphanedJob }

// orphanedJob is a job whose process was marked as down without proof of its exit.
type orphanedJob struct {
	end EndStraggler
	// The job covers the keys of this partition, out of count partitions.
	partition, count int
}

// step returns an error if a successor could start although an orphaned job has not been ended.
func (m *jobModel) step(before, after *topology.Topology, e Entry) error {
	// Only the first command certainly sees the partitions and the registrations of before.
	failures, _ := e.Commands[0].(FailNodes)
	for _, p := range before.Partitions {
		old := before.Node(p.Primary)
		i := slices.IndexFunc(failures.Nodes, func(f FailNode) bool {
			return old != nil && f.Node == old.ID && f.Incarnation == old.Incarnation
		})
		if i >= 0 && failures.Nodes[i].Reason == topology.DownSilence && len(old.Workloads) > 0 {
			end := EndStraggler{Node: old.ID, Registration: old.StateIndex}
			m.orphans = append(m.orphans, orphanedJob{end: end, partition: p.Index, count: len(before.Partitions)})
		}
	}
	m.orphans = slices.DeleteFunc(m.orphans, func(job orphanedJob) bool {
		return slices.ContainsFunc(e.Commands, func(c Command) bool {
			end, _ := c.(EndStraggler)
			return end == job.end
		})
	})
	for _, job := range m.orphans {
		for i := job.partition; i < len(after.Partitions); i += job.count {
			if after.WorkWaitsFor(topology.WorkloadJob, i) == "" ||
				!after.IsStraggler(job.end.Node, job.end.Registration) {
				return fmt.Errorf("partition %d may start jobs, although %+v still runs", i, job)
			}
		}
	}
	return nil
}

func TestFailNode_RecordsAStragglerOnlyIfWorkMayRemain(t *testing.T) {
	route := []topology.Workload{{Kind: topology.WorkloadRoute, Name: "rooms"}}
	withJobs := topology.Node{Workloads: testWorkloads, RideThrough: time.Second}
	withTables := topology.Node{HasTables: true, RideThrough: time.Second}
	for name, test := range map[string]struct {
		node                              topology.Node
		reason                            topology.DownReason
		locksWait, jobsWait, requestsWait bool
	}{
		"silence":         {withJobs, topology.DownSilence, true, true, false},
		"restart":         {withJobs, topology.DownRestarted, true, true, false},
		"crash":           {node: withJobs, reason: topology.DownCrash},
		"stop":            {node: withJobs, reason: topology.DownStopped},
		"no ride-through": {topology.Node{Workloads: route}, topology.DownSilence, true, true, true},
		"only routes":     {node: topology.Node{Workloads: route, RideThrough: 1}, reason: topology.DownSilence},
		"only tables":     {withTables, topology.DownSilence, true, false, false},
	} {
		test.node.ID, test.node.UUID, test.node.Incarnation = "a", "a", 1
		config := topology.Config{ClusterName: "test", PartitionCount: 1, ReplicationFactor: 1}
		topo, _ := Apply(&topology.Topology{}, 1, Entry{Commands: []Command{
			Bootstrap{ClusterID: "c", Hash: "xxhash64", Config: config},
			RegisterNode{Node: test.node},
			Place{Replicas: []string{"a"}},
		}})
		topo, _ = Apply(topo, 2, Entry{Commands: []Command{
			FailNode{Node: "a", UUID: "a", Incarnation: 1, Reason: test.reason},
		}})
		waits := func(kind topology.WorkloadKind) bool { return topo.WorkWaitsFor(kind, 0) == "a" }
		if topo.IsStraggler("a", 1) != test.locksWait || waits(topology.WorkloadJob) != test.jobsWait ||
			waits(topology.WorkloadRoute) != test.requestsWait {
			t.Errorf("%s: got the stragglers %+v", name, topo.Stragglers)
		}
	}
}
