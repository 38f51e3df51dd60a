package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

var momentsPerEvent = flag.Int("moments", 6, "the number of random moments that each event of an archive restores")

// archiveEvent happens while clients write and the archiver runs.
type archiveEvent struct {
	name string
	play func(d *depot)
	// gap is part of the cause of a gap that the event must leave. Without it, the event must leave none.
	gap string
	// isForwarded is as in depot. isLight makes each client write about every 4 s, instead of every 100 ms.
	isForwarded, isLight bool
}

func rollingRestart(d *depot) {
	for _, node := range d.Running() {
		mustSucceed(d.t, d.Stop(node))
		time.Sleep(8 * time.Second)
		mustSucceed(d.t, d.Start(node))
		d.WaitHealthy()
	}
}

func killInTurn(d *depot) {
	for _, node := range d.Running() {
		d.Kill(node)
		time.Sleep(5 * time.Second)
		d.Restart(node)
		d.WaitHealthy()
	}
}

var archiveEvents = []archiveEvent{
	{name: "kills", play: killInTurn},
	{name: "kills behind one port", play: killInTurn, isForwarded: true},
	{name: "rolling restart", play: rollingRestart},
	{name: "rolling restart behind one port", play: rollingRestart, isForwarded: true},
	{name: "rolling restart behind one port with few writes", play: rollingRestart, isForwarded: true, isLight: true},
	{name: "unseen rolling restart with few writes", isLight: true, play: func(d *depot) {
		d.stopArchiver() // A forwarded port that returns long after its node has the same effect.
		time.Sleep(5 * time.Second)
		rollingRestart(d)
		d.startArchiver()
	}},
	{name: "lost hosts", play: func(d *depot) {
		for _, node := range d.Running() {
			d.Partition(node)
			time.Sleep(6 * time.Second)
			d.Heal()
			d.WaitHealthy()
		}
	}},
	{name: "the archiver's node is cut off from its peers", play: func(d *depot) {
		for _, peer := range []int{1, 2} {
			d.Cut(0, peer)
			d.Cut(peer, 0)
		}
		time.Sleep(time.Second)
		d.awaitArchive()
		d.Heal()
	}},
	{name: "all nodes are replaced", play: func(d *depot) {
		for node := range 3 {
			mustSucceed(d.t, d.Start(node+3))
			d.WaitHealthy()
			mustSucceed(d.t, d.Node(node).Leave(d.t.Context()))
			d.Kill(node)
		}
	}},
	{name: "the archiver crashes", play: func(d *depot) {
		d.crashArchiver()
		time.Sleep(10 * time.Second)
		d.startArchiver()
	}},
	{name: "split", gap: "the partitions have changed from 4 to 8", play: func(d *depot) {
		mustSucceed(d.t, d.Node(0).Admin().SplitPartitions(d.t.Context(), 2*depotPartitions))
	}},
	{name: "a log overflows", gap: "no replica's log reaches back", play: func(d *depot) {
		d.isUnplugged.Store(true)
		d.overflowLog("busy")
		d.isUnplugged.Store(false)
	}},
	{name: "power failure", gap: "had an outage", play: func(d *depot) {
		d.isUnplugged.Store(true)
		time.Sleep(500 * time.Millisecond) // The archiver lacks the last writes.
		d.Kill(0, 1, 2)
		d.isUnplugged.Store(false)
		time.Sleep(10 * time.Second)
		d.Restart(0, 1, 2)
	}},
	{name: "the archiver's clock steps forward", gap: "set forward", play: func(d *depot) {
		d.clockOffset.Add(int64(5 * time.Second))
	}},
	{name: "the archiver's clock steps back", gap: "set back", play: func(d *depot) {
		d.clockOffset.Add(int64(-3 * time.Second))
	}},
}

// The promise of a restore, checked against what the clients have seen.
func TestArchive_RestoresRandomMomentsThroughEvents(t *testing.T) {
	for _, event := range archiveEvents {
		t.Run(event.name, func(t *testing.T) { inParallelBubble(t, event.run) })
	}
}

func (event archiveEvent) run(t *testing.T) {
	d := newDepot(t, 3, depotPartitions, func(d *depot) { d.isForwarded = event.isForwarded })
	maxPause := 200 * time.Millisecond
	if event.isLight {
		maxPause = 8 * time.Second
	}
	record := d.startClients(maxPause)
	time.Sleep(time.Second)
	d.startArchiver()
	from := d.awaitArchive()
	time.Sleep(4*time.Second + rand.N(time.Second))
	event.play(d)
	d.WaitHealthy()
	time.Sleep(6 * time.Second)
	to := d.awaitArchive()
	record.stop()
	d.stopArchiver()
	d.Kill(d.Running()...)

	verified := d.mustVerify()
	hasCause := func(gap archive.Gap) bool { return strings.Contains(gap.Cause, event.gap) }
	if slices.ContainsFunc(verified.Gaps, hasCause) != (event.gap != "") {
		t.Fatalf("got the gaps %+v, want one for %q", verified.Gaps, event.gap)
	}
	if isLogged := strings.Contains(d.log.String(), "a gap"); isLogged != (event.gap != "") {
		t.Errorf("the log has a gap: %t", isLogged)
	}
	var moments []time.Time
	for range *momentsPerEvent {
		moments = append(moments, from.Add(rand.N(to.Sub(from))))
	}
	for _, gap := range verified.Gaps {
		moments = append(moments, gap.From, gap.From.Add(gap.To.Sub(gap.From)/2), gap.To)
	}
	var worst time.Duration
	targets := make(map[int]*depot)
	for _, at := range moments {
		partitions := depotPartitions
		if event.name == "split" && at.After(verified.Periods[0].To) {
			partitions *= 2
		}
		if targets[partitions] == nil {
			targets[partitions] = newDepot(t, 1, partitions)
		}
		_, err := targets[partitions].restore(d.dir, at, restoreCmd{Overwrite: true})
		if !inPeriods(verified.Periods, at) {
			wantError(t, err, "the nearest times that work are")
			continue
		}
		mustSucceed(t, err)
		worst = max(worst, record.check(targets[partitions], at))
	}
	t.Logf("%d moments; the oldest lost write was acknowledged %v before its moment", len(moments), worst)
}

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Fatalf("got the error %v, want one with %q", err, part)
		}
	}
}

// A new primary continues from the clock of the last entry. That must not make the times of its own entries uncertain.
func TestArchive_HandoverOfIdlePartitionsCausesNoGap(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newDepot(t, 3, depotPartitions, func(d *depot) { d.isForwarded = true })
		d.startArchiver()
		d.awaitArchive()
		time.Sleep(30 * time.Second)
		d.isUnplugged.Store(true) // The node behind the port is gone before the next round.
		mustSucceed(t, d.Stop(0))
		time.Sleep(5 * time.Second)
		for i := range 20 {
			mustSucceed(t, d.app().stock.Set(t.Context(), fmt.Sprint(i), i))
		}
		d.stopArchiver()
		d.isUnplugged.Store(false)
		mustSucceed(t, d.Start(0))
		d.startArchiver()
		d.awaitArchive()
		if gaps := d.mustVerify().Gaps; len(gaps) > 0 {
			t.Errorf("got the gaps %+v", gaps)
		}
	})
}
