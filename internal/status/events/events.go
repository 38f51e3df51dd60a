// Package events turns two topologies into the events that lie between them. The hooks, the timeline, the log and
// "clusterkit watch" all use [Between], so they agree on what has happened. A [History] keeps the recent
// topologies, so that a node can also report past events.
//
// Suppose that node-3, the primary of partition-5, crashes. The topologies before and after the failover yield:
//
//	node-3 is down: its process exited
//	partition-5 failed over (node-3 → node-1): node-3 is down: its process exited
//
// Any client that may read the topology sees these texts, so they must not quote the application's errors or keys.
package events

import (
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Between returns the events that lead from one topology to another: first those of nodes, then those of the whole
// cluster, and then those of partitions. It is a pure function, and its cost is linear in the number of partitions.
//
// before may be many versions older than after, and the steps in between are merged. For example, a
// node that failed and returned produces only an EventNodeRejoin. A node that returned and failed again
// produces no event. Between returns nil if before is nil or the cluster was not yet bootstrapped.
func Between(before, after *topology.Topology) []public.Event {
	if before == nil || !before.Bootstrapped() || !after.Bootstrapped() {
		return nil
	}
	d := &diff{before: before, after: after}
	d.compareNodes()
	d.compareWatermarks()
	d.comparePlanner()
	d.compareRebalances()
	d.compareRestores()
	for _, change := range topology.Diff(before, after) {
		if change.Before != nil {
			d.comparePartition(change.Before, change.After)
		}
	}
	return d.events
}

// The effects of events.
const (
	neutral public.Effect = ""
	good                  = public.EffectGood
	bad                   = public.EffectBad
)

// diff collects the events between two topologies.
type diff struct {
	before, after *topology.Topology
	events        []public.Event
}

// add appends an event. The caller may set more of its fields until the next call.
func (d *diff) add(kind public.EventKind, subject, action, cause string) *public.Event {
	d.events = append(d.events, public.Event{Kind: kind, Subject: subject, Action: action, Cause: cause})
	return &d.events[len(d.events)-1]
}

// comparePlanner reports pauses, and changes to the mode of balancing.
func (d *diff) comparePlanner() {
	const kind = public.EventPlannerChange
	if p := d.after.Pause; p != nil && d.before.Pause == nil {
		d.add(kind, "moves", "are paused", strings.TrimSuffix(string(p.Reason)+": "+p.Note, ": "))
	} else if p == nil && d.before.Pause != nil {
		d.add(kind, "moves", "are resumed", "")
	}
	switch {
	case d.after.PrimariesFollowLoad == d.before.PrimariesFollowLoad:
	case d.after.PrimariesFollowLoad:
		d.add(kind, "primaries", "follow the load", "even counts have left a node with more than its share")
	case d.after.Settings.BalanceBy == topology.BalanceByCount:
		d.add(kind, "primaries", "no longer follow the load", "balancing by load is off")
	default:
		d.add(kind, "primaries", "no longer follow the load", "the cluster is idle")
	}
}

// compareRebalances reports starts and completions. A rebalance that ran entirely between the topologies has both.
func (d *diff) compareRebalances() {
	old, current := d.before.Rebalance, d.after.Rebalance
	if current == nil {
		return
	}
	sameSession := old != nil && old.Session == current.Session
	if old != nil && !old.Done && !sameSession {
		// The next rebalance started before this node observed the completion of the previous one.
		d.addCompletion(old)
	}
	if !sameSession {
		event := d.add(public.EventRebalanceStart, "a rebalance", "started", string(current.Trigger))
		event.Rebalance = current.Public()
	}
	if alreadyReported := sameSession && old.Done; current.Done && !alreadyReported {
		d.addCompletion(current)
	}
}

func (d *diff) addCompletion(r *topology.Rebalance) {
	event := d.add(public.EventRebalanceComplete, "the rebalance", "is complete", "")
	event.Rebalance = r.Public()
	event.Duration = elapsed(r.Began, r.Ended)
}

// elapsed returns the time between two Unix times in milliseconds, or 0 if one is missing or the clock went back.
func elapsed(start, end int64) time.Duration {
	if start <= 0 || end <= start {
		return 0
	}
	return time.Duration(end-start) * time.Millisecond
}

// compareRestores reports the beginning and the end of a restore of tables.
func (d *diff) compareRestores() {
	old, current := d.before.Restore, d.after.Restore
	switch {
	case old != nil && current != nil && old.ID == current.ID:
		return
	case d.after.PublishedRestore != d.before.PublishedRestore:
		d.add(public.EventRestore, "restore "+d.after.PublishedRestore, "was published", "")
	case old != nil && old.ID != "":
		d.add(public.EventRestore, "restore "+old.ID, "was discarded", "")
	}
	if current != nil && current.ID != "" {
		d.add(public.EventRestore, "restore "+current.ID, "started", "")
	}
}
