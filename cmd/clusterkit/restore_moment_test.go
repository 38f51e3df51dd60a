package main

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/topology"
)

// interruptRestore runs a restore, and cancels it as soon as the cluster shows it. It returns what the command had
// printed by then, and the advice of the status.
func interruptRestore(t *testing.T, node *clusterkit.ClusterKit, command restoreCmd) (printed, advice string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var output lockedText
	dial := command.dial
	command.dial = func(dialCtx context.Context, network, addr string) (net.Conn, error) {
		time.Sleep(100 * time.Millisecond) // The node learns of the last request in the meantime.
		if problems := node.Health().Find(topology.ProblemUnfinishedRestore); len(problems) > 0 && advice == "" {
			printed, advice = output.String(), problems[0].Advice
			cancel()
		}
		return dial(dialCtx, network, addr)
	}
	err := command.Run(&env{ctx: ctx, stdout: &output, stderr: &output, now: time.Now})
	_, recorded, _ := strings.Cut(advice, "run clusterkit restore")
	wantError(t, err, "the restore is incomplete")
	wantError(t, err, "run clusterkit restore"+recorded)
	return printed, advice
}

// runAdvice runs the command at the end of an advice. Its words must need no quotes.
func runAdvice(t *testing.T, client apiClient, advice string) error {
	t.Helper()
	_, line, _ := strings.Cut(advice, "run clusterkit ")
	parser, err := newParser(io.Discard, io.Discard)
	mustSucceed(t, err)
	parsed, err := parser.Parse(strings.Fields(line))
	mustSucceed(t, err)
	command := parsed.Selected().Target.Interface().(restoreCmd)
	command.apiClient = client
	_, err = execute(t.Context(), &command, "")
	return err
}

// A time just after the end of the archive stands for that end, and means a later moment once the archive has grown.
func TestRestoreAt_PrintsTheMomentThatItRestores(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		d.set("a", 1)
		d.awaitArchive()
		now := timeFlag{ago: new(time.Duration)}
		command := restoreCmd{apiClient: d.client(), File: d.dir, At: now, Overwrite: true}

		printed, advice := interruptRestore(t, d.Node(0), command)

		wantContains(t, "the advice", advice, "--at "+strings.TrimSuffix(strings.Fields(printed)[3], ".")+" ")
	})
}

func TestRestoreAt_RecordsTheCommandThatCompletesIt(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 3)
		good := d.set("a", 1).Truncate(time.Millisecond)
		d.set("a", 2)
		d.awaitArchive()
		command := restoreCmd{
			apiClient: d.client(), File: d.dir, At: timeFlag{ago: new(time.Since(good))}, Table: []string{"stock"},
			Overwrite: true,
		}
		moment := good.UTC().Format(time.RFC3339Nano)

		printed, advice := interruptRestore(t, d.Node(0), command)
		wantContains(t, "the output before the interruption", printed, moment)
		d.awaitArchive()
		_, err := execute(t.Context(), &command, "")
		wantError(t, err, "--at "+moment+" --table stock --overwrite")

		other := newDepot(t, 1, depotPartitions)
		other.set("a", 3)
		wantError(t, runAdvice(t, other.client(), advice), "belongs to cluster")
		other.wantStock(map[string]int{"a": 3})

		mustSucceed(t, runAdvice(t, d.client(), advice))
		d.wantStock(map[string]int{"a": 1})
	})
}

// Any backup may follow one that has left a store half loaded, so the cluster would take the later moment.
func TestRestoreAt_RepeatsNoRelativeTimeForAStore(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		s := newShop(t, shopConfig{nodes: 3})
		saved := s.fill("saved", 10, 10)
		d := &depot{t: t, dir: t.TempDir()}
		d.startArchiverWith(s.client())
		defer d.stopArchiver()
		d.awaitArchive()
		time.Sleep(time.Minute)
		d.stopArchiver()
		command := restoreCmd{
			apiClient: s.client(), File: d.dir, At: timeFlag{ago: new(50 * time.Second)}, Overwrite: true,
			OlderStore: true,
		}

		_, advice := interruptRestore(t, s.Node(0), command)
		_, err := execute(t.Context(), &command, "")
		wantError(t, err, "may mean another moment")

		mustSucceed(t, runAdvice(t, s.client(), advice))
		s.wantRows(saved)
	})
}

// After a recovery of the quorum, a young cluster's tokens are ahead of the clock.
func TestRestoreAt_ExceedsTheTokensFromAfterTheMoment(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		at := d.set("a", 1)
		time.Sleep(10 * time.Second)
		var result adminclient.Result
		raise := map[string]uint64{"revision": uint64(time.Now().Add(24 * time.Hour).UnixNano())}
		mustSucceed(t, d.client().post(t.Context(), "backup/begin", raise, &result))
		tokens := func(d *depot) (epoch, revision uint64) {
			d.set("b", 1)
			entry, err := d.app().stock.GetEntry(t.Context(), "b")
			mustSucceed(t, err)
			return d.Node(0).Snapshot().Partitions[0].Epoch, entry.Revision
		}
		sourceEpoch, sourceRevision := tokens(d)
		d.awaitArchive()

		lastEpoch, lastRevision := sourceEpoch, sourceRevision
		for range 2 { // The second cluster replaces the first one.
			target := newDepot(t, 1, depotPartitions)
			target.mustRestore(d.dir, at, restoreCmd{})
			epoch, revision := tokens(target)
			if epoch <= lastEpoch || revision <= lastRevision {
				t.Errorf("the epoch went from %d to %d, and the revision from %d to %d",
					lastEpoch, epoch, lastRevision, revision)
			}
			lastEpoch, lastRevision = epoch, revision
			time.Sleep(10 * time.Second)
		}

		target := newDepot(t, 1, depotPartitions)
		target.mustRestore(d.dir, at, restoreCmd{Table: []string{"stock"}})
		if _, revision := tokens(target); revision <= sourceRevision {
			t.Errorf("with --table, the revision went from %d to %d", sourceRevision, revision)
		}
	})
}
