package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
)

// The steps are those of "Bring back missing keys", and then a restore in place.
func TestArchive_RestoresAndDropsCostOtherTablesNothing(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 3)
		mustSucceed(t, d.app().audit.Set(t.Context(), "a", 1))
		_, err := d.app().tally.Propose(t.Context(), "m", 7)
		mustSucceed(t, err)
		since := d.awaitArchive()
		var moments []time.Time
		write := func() {
			for range 10 {
				moments = append(moments, d.set("k", len(moments)+1))
				time.Sleep(300 * time.Millisecond)
			}
		}
		d.mustRestore(d.dir, since, restoreCmd{Table: []string{"audit"}, As: "old"})
		write()
		d.mustRestore(d.dir, since, restoreCmd{Table: []string{"audit", "tally"}, Overwrite: true})
		write()
		d.awaitArchive()
		backups := len(d.files(".backup.gz"))
		mustSucceed(t, replica.AdminOf(d.Node(0)).DropTable(t.Context(), "old"))
		write()
		until := d.awaitArchive()
		if got := d.files(".backup.gz"); len(got) != backups {
			t.Errorf("got the full backups %q, want the %d from before the drop", got, backups)
		}

		if changes, stderr, err := d.listChanges(since, until, "stock"); len(changes) != len(moments) || err != nil {
			t.Errorf("got %d of %d changes, and the error %v: %s", len(changes), len(moments), err, stderr)
		}
		_, stderr, err := d.listChanges(since, until, "stock", "audit")
		if exit, _ := errors.AsType[exitError](err); exit.code != exitIncomplete {
			t.Errorf("got the error %v for a restored table", err)
		}
		wantContains(t, "the messages", stderr, `That affects table "audit".`)
		output, err := execute(t.Context(), &verifyBackupCmd{File: d.dir}, "")
		mustSucceed(t, err)
		wantContains(t, "the output", output, `"old" was dropped (affects table "old")`)

		target := newDepot(t, 1, depotPartitions)
		target.mustRestore(d.dir, until, restoreCmd{})
		target.wantStock(map[string]int{"k": len(moments)})
		for i, at := range moments {
			target.mustRestore(d.dir, at, restoreCmd{Table: []string{"stock"}, Overwrite: true})
			target.wantStock(map[string]int{"k": i + 1})
		}
		_, err = target.restore(d.dir, moments[0], restoreCmd{Overwrite: true})
		wantError(t, err, `a restore has replaced table "old"`, "--table")
	})
}

func TestTableChanges_EndsWhileItsOutputIsBlocked(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		since := d.awaitArchive()
		d.set("k", 1)
		d.awaitArchive()
		unread, stdout := io.Pipe()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		context.AfterFunc(ctx, func() { _ = unread.CloseWithError(ctx.Err()) }) // as an interrupt.File does
		command := tableChangesCmd{Dir: d.dir, Tables: []string{"stock"}, Since: timeFlag{absolute: since}}
		err := command.Run(&env{ctx: ctx, stdout: stdout, stderr: io.Discard, now: d.now})
		wantContains(t, "the error", fmt.Sprint(err), "the list is incomplete")
	})
}
