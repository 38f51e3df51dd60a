package matrix

import (
	"fmt"
	"slices"
)

// events are the columns of the matrix.
var events = slices.Concat(
	failures, degradations, storeFailures, absences, stalledLogs,
	planned(slices.Concat(deployments, scalings, builds, rollouts, operations, shifts)), lateHooks,
)

// event is something that happens to a cluster.
type event struct {
	name string
	// shortSize is the number of nodes in the short run. Choose the size on which the event is most dangerous.
	shortSize int
	// needs limits the cells to which the event applies.
	needs []requirement
	// play begins on a settled cluster. It must end with the same number of running nodes, the usual release and the
	// default settings, so that any other event can follow. The world then waits for the cluster and checks it.
	play func(*world)
	// isPlanned means that copies are slow, that no sound node may be suspended, and that no call may fail outside of
	// world.outage.
	isPlanned bool
}

func planned(events []event) []event {
	for i := range events {
		events[i].isPlanned = true
	}
	return events
}

// requirement returns why an event does not apply to a cell, or "" if it does.
type requirement func(f feature, size int) string

func (e event) whyNot(f feature, size int) string {
	for _, need := range e.needs {
		if reason := need(f, size); reason != "" {
			return reason
		}
	}
	return ""
}

// nodes requires a cluster size from low to high.
func nodes(low, high int, reason string) requirement {
	return func(_ feature, size int) string {
		if size < low || size > high {
			return fmt.Sprintf("on %d nodes, %s", size, reason)
		}
		return ""
	}
}

func tables(f feature, _ int) string {
	if !f.hasTables {
		return "the command works on tables, and the feature has none"
	}
	return ""
}

func machines(f feature, _ int) string {
	if !f.hasMachines {
		return "the feature has no state machines"
	}
	return ""
}

func tablesOrMachines(f feature, _ int) string {
	if !f.hasTables && !f.hasMachines {
		return "the command works on tables and state machines, and the feature has neither"
	}
	return ""
}

func packageStore(f feature, _ int) string {
	if !f.hasBackend {
		return "the feature does not use package store"
	}
	return ""
}

func dataOnDisk(f feature, _ int) string {
	if len(f.dataDirs) == 0 {
		return "the feature keeps no data on disk"
	}
	return ""
}

var (
	severalNodes = nodes(2, 5, "there is no other node")
	fiveNodes    = nodes(5, 5, "losing that many nodes is the event lost-quorum")
	// spareVote is for events in which the cluster must act while a node is gone.
	spareVote = nodes(3, 5, "no quorum remains; see the event two-machines")
)
