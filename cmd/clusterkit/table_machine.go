package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// kindOf returns "table" or "state machine".
func kindOf(table api.TableStats) string {
	return topology.TableOptions{StateMachine: table.Kind == api.KindStateMachine}.Kind()
}

func formatKeys(table api.TableStats) string {
	if table.Kind == api.KindStateMachine {
		return "-"
	}
	return formatCount(table.Keys)
}

// printMachineFigures prints the first rows of the description of a state machine.
func printMachineFigures(w io.Writer, machine api.TableStats) {
	safePrintf(w, "state machine\t%s\n", machine.Name)
	safePrintf(w, "codec\t%s\n", formatCodec(machine.Codec))
	safePrintf(w, "size\t%s\n", formatBytes(machine.Bytes))
	safePrintf(w, "log\t%s\n", formatBytes(machine.LogBytes))
	safePrintf(w, "commands/s\t%s\n", formatRate(machine.WritesPerSecond))
}

func printMachineReplicas(w io.Writer, replicas []api.MachineReplica) {
	if len(replicas) > 0 {
		safePrintf(w, "\nPARTITION\tNODE\tAPPLIED\tSYNCED\tLAG\tSIZE\tLOG\tPHASE\n")
	}
	for _, r := range replicas {
		node := r.Node
		if r.Primary {
			node += " (primary)"
		}
		safePrintf(w, "%s\t%s\t%d\t%d\t%s\t%s\t%s\t%s\n", topology.PartitionID(r.Partition), node, r.Applied, r.Synced,
			formatLatency(r.LagSeconds), formatBytes(r.Bytes), formatBytes(r.LogBytes), formatPhase(r))
	}
}

// formatPhase returns the phase of a replica, with its progress or its problem.
func formatPhase(r api.MachineReplica) string {
	switch {
	case r.Copy != nil:
		return r.Phase + ": " + formatCopyProgress(*r.Copy)
	case r.Problem != "" || r.FailedCommand != 0:
		return r.Phase + ": " + cmp.Or(r.Problem, fmt.Sprint("command ", r.FailedCommand))
	}
	return r.Phase
}
