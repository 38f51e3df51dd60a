package stats

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// machineReplicas has the local replicas of each state machine by its name, sorted by partition.
type machineReplicas map[string][]tableapi.MachineReplica

// describeMachines converts the statuses of a node's replicas.
func describeMachines(t *topology.Topology, node string, statuses []machine.Status) machineReplicas {
	machines := make(machineReplicas)
	for _, s := range statuses {
		machines[s.Machine] = append(machines[s.Machine], tableapi.MachineReplica{
			Partition: s.Partition, Node: node,
			Primary: s.Partition < len(t.Partitions) && t.Partitions[s.Partition].Primary == node,
			Phase:   string(s.Phase), Applied: s.Applied, Synced: s.Synced, LagSeconds: s.Lag.Seconds(),
			Bytes: s.Bytes, LogBytes: s.LogBytes, Copy: describeSnapshot(node, s),
			Problem: s.Problem, FailedCommand: s.FailedCommand,
		})
	}
	return machines
}

// describeSnapshot returns the progress of the snapshot that a replica receives, or nil.
func describeSnapshot(node string, s machine.Status) *tableapi.CopyStats {
	if s.CopyTime == 0 {
		return nil
	}
	progress := &tableapi.CopyStats{
		Partition: topology.PartitionID(s.Partition), Node: node, Machine: s.Machine, Bytes: s.CopyBytes,
		BytesLeft: max(s.CopyBytes-s.CopiedBytes, 0), BytesPerSecond: float64(s.CopiedBytes) / s.CopyTime.Seconds(),
		SecondsLeft: -1,
	}
	if progress.BytesPerSecond > 0 {
		progress.SecondsLeft = float64(progress.BytesLeft) / progress.BytesPerSecond
	}
	return progress
}

func (r *Reporter) localMachines() machineReplicas {
	return describeMachines(r.host.Topology(), r.host.ID(), r.machines.Statuses())
}

// addTo adds the sizes of the primaries and the running copies to a node's report, whose Tables are complete.
// It returns the size of the primaries' directories by partition.
func (m machineReplicas) addTo(report *nodeReport) (partitionBytes map[int]int64) {
	partitionBytes = make(map[int]int64)
	for i := range report.Tables {
		table := &report.Tables[i]
		for _, replica := range m[table.Name] {
			if replica.Primary {
				table.Bytes += replica.Bytes
				table.LogBytes += replica.LogBytes
				partitionBytes[replica.Partition] += replica.Bytes
			}
			if replica.Copy != nil {
				report.Copies = append(report.Copies, *replica.Copy)
			}
		}
	}
	return partitionBytes
}

// mergeReplicas returns the replicas of the requested machine, sorted by partition and node.
func mergeReplicas(responses []reportResponse) (replicas []tableapi.MachineReplica) {
	for _, response := range responses {
		replicas = append(replicas, response.report.Replicas...)
	}
	slices.SortStableFunc(replicas, func(a, b tableapi.MachineReplica) int {
		return cmp.Compare(a.Partition, b.Partition)
	})
	return replicas
}

var machinePhases = []machine.Phase{
	machine.PhaseWaiting, machine.PhaseCopying, machine.PhaseOpening, machine.PhaseApplying, machine.PhaseStopped,
	machine.PhaseUndeclared,
}

// collect sends totals for each machine, because a node may have thousands of replicas.
func (m machineReplicas) collect(out metricWriter) {
	for name, replicas := range m {
		var total tableapi.MachineReplica
		var bytesLeft int64
		phases := make(map[string]int)
		for _, replica := range replicas {
			phases[replica.Phase]++
			total.Bytes += replica.Bytes
			total.LogBytes += replica.LogBytes
			total.LagSeconds = max(total.LagSeconds, replica.LagSeconds)
			if replica.Copy != nil {
				bytesLeft += replica.Copy.BytesLeft
			}
		}
		for _, phase := range machinePhases {
			out.gauge("machine_replicas", "Replicas of a state machine on this node, by what they are doing.",
				float64(phases[string(phase)]), "machine", name, "phase", string(phase))
		}
		out.gauge("machine_disk_bytes", "Size of the directories of a state machine on this node.",
			float64(total.Bytes), "machine", name)
		out.gauge("machine_log_bytes", "Estimated size of the logs of a state machine on this node.",
			float64(total.LogBytes), "machine", name)
		out.gauge("machine_lag_seconds", "How long the oldest unapplied command has been on this node.",
			total.LagSeconds, "machine", name)
		out.gauge("machine_copy_remaining_bytes", "Rest of the snapshots that this node is receiving.",
			float64(bytesLeft), "machine", name)
	}
}
