package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestArchive_ListsABulkWriteThatExceedsTheMemoryForLogs(t *testing.T) {
	const batches, batchRows = 25, 200
	for name, test := range map[string]struct {
		nodes int
		// fault happens in the middle of the job, before the archiver has read any of it.
		fault func(*depot)
	}{
		"one node":    {1, func(*depot) {}},
		"three nodes": {3, func(*depot) {}},
		"a failover":  {3, func(d *depot) { d.Kill(2) }},
		"a restart of the archiver": {3, func(d *depot) {
			d.stopArchiver()
			time.Sleep(5 * time.Second)
			d.startArchiver()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				d := newFollowedDepot(t, test.nodes)
				since := d.mark()
				for batch := range batches {
					if batch == batches/2 {
						test.fault(d)
					}
					rows := make(map[string]string)
					for i := range batchRows {
						rows[fmt.Sprint(batch, "-", i)] = strings.Repeat("b", 1000)
					}
					mustSucceed(t, d.App(0).notes.SetMany(t.Context(), rows))
				}
				until := d.mark()
				d.awaitArchive()
				var out, messages strings.Builder
				command := tableChangesCmd{
					Dir: d.dir, Tables: []string{"notes"},
					Since: timeFlag{absolute: since}, Until: timeFlag{absolute: until},
				}
				err := command.Run(&env{ctx: t.Context(), stdout: &out, stderr: &messages, now: d.now})
				if got := strings.Count(out.String(), "\n"); got != batches*batchRows || err != nil {
					t.Errorf("got %d of %d changes, %v: %s", got, batches*batchRows, err, &messages)
				}
			})
		})
	}
}
