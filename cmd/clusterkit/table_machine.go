package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// kindOf returns "table" or "state machine".
func kindOf(table tableapi.TableStats) string {
	return topology.TableOptions{StateMachine: table.Kind == tableapi.KindStateMachine}.Kind()
}

func formatKeys(table tableapi.TableStats) string {
	if table.Kind == tableapi.KindStateMachine {
		return "-"
	}
	return about(formatCount(table.Keys))
}

// printMachineFigures prints the first rows of the description of a state machine.
func printMachineFigures(w io.Writer, machine tableapi.TableDescription) {
	safePrintf(w, "state machine\t%s\n", machine.Name)
	safePrintf(w, "version\t%d\n", machine.Version)
	nodes := make(map[int][]string)
	for _, node := range sortedKeys(machine.SupportedVersions) {
		supported := machine.SupportedVersions[node]
		nodes[supported] = append(nodes[supported], node)
	}
	for _, supported := range slices.Sorted(maps.Keys(nodes)) {
		safePrintf(w, "supported\tup to %d by %s\n", supported, strings.Join(nodes[supported], ", "))
	}
	safePrintf(w, "codec\t%s\n", formatCodec(machine.Codec))
	safePrintf(w, "size\t%s\n", about(formatBytes(machine.Bytes)))
	safePrintf(w, "log\t%s\n", about(formatBytes(machine.LogBytes)))
	safePrintf(w, "commands/s\t%s\n", formatRate(machine.WritesPerSecond))
}

func printMachineReplicas(w io.Writer, replicas []tableapi.MachineReplica) {
	if len(replicas) > 0 {
		safePrintf(w, "\nPARTITION\tNODE\tAPPLIED\tSYNCED\tLAG\tSIZE\tLOG\tPHASE\n")
	}
	for _, r := range replicas {
		node := r.Node
		if r.Primary {
			node += " (primary)"
		}
		safePrintf(w, "%s\t%s\t%d\t%d\t%s\t%s\t%s\t%s\n", topology.PartitionID(r.Partition), node, r.Applied, r.Synced,
			formatLatency(r.LagSeconds), formatBytes(r.Bytes), about(formatBytes(r.LogBytes)), formatPhase(r))
	}
}

// formatPhase returns the phase of a replica, with its progress or its problem.
func formatPhase(r tableapi.MachineReplica) string {
	switch {
	case r.Copy != nil:
		return r.Phase + ": " + formatCopyProgress(*r.Copy)
	case r.Problem != "" || r.FailedCommand != 0:
		return r.Phase + ": " + cmp.Or(r.Problem, fmt.Sprint("command ", r.FailedCommand))
	}
	return r.Phase
}

// showStoppedMachines prints what a promotion does to the state machines that have stopped on the node, in the listed
// partitions that it leads.
func (c *promoteCmd) showStoppedMachines(e *env) error {
	if len(c.Partitions) == 0 {
		return nil // Only a listed partition discards anything.
	}
	status, err := getStatus(e.ctx, c.connect())
	if err != nil {
		return err
	}
	for _, problem := range status.Find(topology.ProblemMachineStopped) {
		if problem.Subject.Node != c.Node {
			continue
		}
		var machine tableapi.TableDescription
		if err := c.get(e.ctx, tablePath(problem.Subject.Name), nil, &machine); err != nil {
			return err
		}
		for _, r := range machine.Replicas {
			id, effect := topology.PartitionID(r.Partition), describeDiscard(r)
			if r.Node == c.Node && r.Primary && slices.Contains(c.Partitions, id) && effect != "" {
				safePrintf(e.stdout, "State machine %q of %s %s.\n", problem.Subject.Name, id, effect)
			}
		}
	}
	return nil
}

// describeDiscard says what a promotion does to a primary's state machine. It returns "" for one that works.
func describeDiscard(r tableapi.MachineReplica) string {
	switch {
	case r.FailedCommand != 0:
		return fmt.Sprintf("cannot apply command %d: a promotion does not help, so fix the build, "+
			`or see "clusterkit machine skip"`, r.FailedCommand)
	case r.Phase == "copying" && r.Synced == 0:
		return "has no usable saved state: a promotion discards the log, so expect the machine to start empty"
	case r.Phase == "copying":
		return fmt.Sprintf("has no state that fits its log: a promotion discards the log, "+
			"and continues from the state that was saved at command %d", r.Synced)
	case r.Phase == "stopped":
		return "has stopped, and no command is the cause: a promotion does not start it, so fix the build or the disk"
	}
	return ""
}
