package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
)

// accident is a depot in which a bad build has deleted the rows of Ann and Bob. They are in one partition.
type accident struct {
	*depot
	since, until time.Time
	// lines has the two bad changes.
	lines string
	flags tableRevertCmd
}

const ann, bob = "{users}ann", "{users}bob"

func newAccident(t *testing.T) *accident {
	a := &accident{depot: newFollowedDepot(t, 3)}
	a.set(ann, 1)
	a.since = a.set(bob, 1)
	a.delete(ann)
	a.delete(bob)
	return a
}

func (a *accident) delete(key string) {
	mustSucceed(a.t, a.app().stock.Delete(a.t.Context(), key))
}

// annReturns lets Ann sign up again, and delete her account.
func (a *accident) annReturns() {
	a.set(ann, 2)
	a.delete(ann)
}

func (a *accident) list() {
	a.awaitArchive()
	changes, _, err := a.listChanges(a.since, a.until, "stock")
	mustSucceed(a.t, err)
	for _, c := range changes {
		if c.Op == "delete" && *c.Old == 1 {
			a.lines += c.line
		}
	}
}

// outrunLogs makes the nodes forget their entries so far, at a pace that a running archiver can follow.
func (a *accident) outrunLogs() {
	for range 24 {
		mustSucceed(a.t, a.app().notes.Set(a.t.Context(), "{users}", strings.Repeat(".", 64<<10)))
		time.Sleep(500 * time.Millisecond)
	}
	time.Sleep(15 * time.Minute) // They keep entries for a reader that they have seen recently.
}

// moveArchive makes the revert run as on another host, and returns the new directory.
func (a *accident) moveArchive() string {
	a.stopArchiver()
	mustSucceed(a.t, os.Rename(a.dir, a.dir+".moved"))
	return a.dir + ".moved"
}

// revert returns the keys that it has left, with the reasons.
func (a *accident) revert() string {
	var out, messages strings.Builder
	command := a.flags
	command.apiClient, command.File = a.client(), "-"
	err := command.Run(&env{
		ctx: a.t.Context(), stdin: strings.NewReader(a.lines), stdout: &out, stderr: &messages, now: time.Now,
	})
	if exit, _ := errors.AsType[exitError](err); (exit.code == exitIncomplete) != (out.Len() > 0) {
		a.t.Fatalf("got %q and %v", messages.String(), err)
	} else if out.Len() == 0 {
		mustSucceed(a.t, err)
	}
	return strings.ReplaceAll(leftKeys(a.t, out.String()), "{users}", "")
}

func TestTableRevert_LeavesARowThatItsOwnerHasDeletedSince(t *testing.T) {
	const onlyAnn, both = "ann deleted_later", "ann unverified, bob unverified"
	for name, c := range map[string]struct {
		play func(*accident)
		left string
	}{
		"never":         {func(a *accident) { a.list() }, ""},
		"in the period": {func(a *accident) { a.annReturns(); a.list() }, onlyAnn},
		"after the period, with only the lines": {func(a *accident) {
			a.until = a.mark()
			a.annReturns()
			a.list()
			a.moveArchive()
			a.outrunLogs()
			a.flags.Unverified = true
		}, onlyAnn},
		"in the last moment":    {func(a *accident) { a.list(); a.annReturns() }, onlyAnn},
		"after a first run":     {func(a *accident) { a.list(); a.revert(); a.delete(ann) }, onlyAnn},
		"without the archive":   {func(a *accident) { a.list(); a.moveArchive(); a.annReturns() }, onlyAnn},
		"before the logs begin": {func(a *accident) { a.list(); a.annReturns(); a.outrunLogs() }, onlyAnn},
		"after the archive ends": {func(a *accident) {
			a.list()
			a.outrunLogs()
			a.stopArchiver()
			a.annReturns()
		}, onlyAnn},
		"in a moved archive": {func(a *accident) {
			a.list()
			a.annReturns()
			a.outrunLogs()
			a.flags.Archive = a.moveArchive()
		}, onlyAnn},
		"perhaps after the archive ends": {func(a *accident) { a.list(); a.stopArchiver(); a.outrunLogs() }, both},
		"after a gap": {func(a *accident) {
			a.list()
			a.stopArchiver()
			a.outrunLogs()
			a.startArchiver()
			a.awaitArchive()
			a.annReturns()
		}, "ann deleted_later, bob unverified"},
		"around a failover": {func(a *accident) {
			a.list()
			for i := range 3 {
				a.Kill(i)
				a.Restart(i)
				time.Sleep(20 * time.Second)
			}
			a.annReturns()
		}, onlyAnn},
		"after a restore and a drop of another table": {func(a *accident) {
			a.list()
			a.mustRestore(a.dir, a.since, restoreCmd{Table: []string{"stock"}, As: "old"})
			mustSucceed(a.t, replica.AdminOf(a.Node(0)).DropTable(a.t.Context(), "old"))
			a.annReturns()
		}, onlyAnn},
		"perhaps through a restore": {func(a *accident) {
			a.list()
			a.mustRestore(a.dir, a.awaitArchive(), restoreCmd{Table: []string{"stock"}, Overwrite: true})
		}, both},
		"after a split": {func(a *accident) {
			a.list()
			mustSucceed(a.t, a.Node(0).Admin().SplitPartitions(a.t.Context(), 2*depotPartitions))
			a.annReturns()
		}, onlyAnn},
	} {
		t.Run(name, func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				a := newAccident(t)
				c.play(a)
				want := map[string]int{ann: 1, bob: 1}
				for left := range strings.SplitSeq(c.left, ", ") {
					user, _, _ := strings.Cut(left, " ")
					delete(want, "{users}"+user)
				}
				for range 2 {
					if got := a.revert(); got != c.left {
						t.Fatalf("the revert has left %q, want %q", got, c.left)
					}
					a.wantStock(want)
				}
			})
		})
	}
}

// lostResponse is a connection that loses the response to a revert's write, and calls onLoss instead.
type lostResponse struct {
	net.Conn
	hasWrite atomic.Bool
	onLoss   func() (isLost bool)
}

func (c *lostResponse) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(`"writes":`)) {
		c.hasWrite.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *lostResponse) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.hasWrite.Swap(false) && c.onLoss() {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

func TestTableRevert_RepeatsNoWriteWhoseResponseIsLost(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		a := newAccident(t)
		a.list()
		client, losses := a.client(), 0
		dial := client.dial
		client.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return &lostResponse{Conn: conn, onLoss: func() bool {
				if losses++; losses == 1 {
					a.delete(ann) // The write has brought her row back.
				}
				return losses == 1
			}}, err
		}

		left, err := execute(t.Context(), &tableRevertCmd{apiClient: client, File: "-"}, a.lines)

		wantError(t, err, "has left 1 of the changes")
		wantContains(t, "the left lines", leftKeys(t, left), ann+" deleted_later")
		a.wantStock(map[string]int{bob: 1})
	})
}
