package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

var errDataReplaced = errors.New("the backend has lost its data, or has older data than before")

// bookmark is what a Bookmarker keeps, as "ID.Count.Cluster". Count only rises, in the database and then in DataDir.
//
// Suppose that someone dumps the database at count 40. Changes follow, and the node stops cleanly at count 57.
//
//	at the next start, the database has  the node
//	57                                   trusts the positions in DataDir, and advances to 58 before any change
//	58, after a crash of that run        trusts the data, and has only the positions of the last advance
//	40, another ID, or no bookmark       reports a loss of data, and chooses a new ID
type bookmark struct {
	ID    string
	Count uint64
	// Cluster is the clusterTag of the last cluster that has used the database.
	Cluster string
}

func (b bookmark) String() string {
	return b.ID + "." + strconv.FormatUint(b.Count, 10) + "." + b.Cluster
}

// parseBookmark returns the zero value for a text that is no bookmark. Cluster version 11 wrote only "ID.Count".
func parseBookmark(text string) bookmark {
	id, rest, _ := strings.Cut(text, ".")
	digits, cluster, _ := strings.Cut(rest, ".")
	count, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return bookmark{}
	}
	return bookmark{ID: id, Count: count, Cluster: cluster}
}

// continues reports whether a database with the bookmark b has everything that it had at an earlier one.
func (b bookmark) continues(earlier bookmark) bool {
	return b.ID == earlier.ID && b.Count >= earlier.Count
}

// isForeignTo reports whether b names another cluster than the one with an ID. "" is a new cluster.
func (b bookmark) isForeignTo(clusterID string) bool {
	return b.Cluster != "" && b.Cluster != clusterTag(clusterID)
}

// bookmarkTracker checks and advances the bookmark of a backend. It is safe for concurrent use.
type bookmarkTracker struct {
	backend    Bookmarker
	path       string // of the record, or "" for a volatile store, which no later process trusts
	start      uint64
	recordLoss func() error
	logger     *slog.Logger
	calls      *callMonitor
	// stateForCrash returns what to save with a bookmark while the node runs.
	stateForCrash func() savedState
	// owner is the ID of the node's cluster. A crash can still undo that choice, so a bookmark names it only once
	// clusterID, which reads the topology, no longer returns "".
	owner     string
	clusterID func() string
	// clusterVersion returns 0 until the node has a topology.
	clusterVersion func() int
	// hadFormat1 reports whether open has found a record of cluster version 11. It does not change afterwards.
	hadFormat1 bool
	// formerCluster is the Cluster of a bookmark that open has found without a record. It does not change afterwards.
	formerCluster string
	// witness has the part of the record that does not depend on the database.
	witness *witness

	// expected is nil from a loss of data until the database has a new bookmark.
	expected atomic.Pointer[bookmark]
	// writing has an element while a goroutine changes expected. Unlike a mutex, it lets a waiter give up.
	writing chan struct{}
	// foreign is signaled if the database of another cluster replaces that of the running node.
	foreign chan struct{}
	// saved has the partitions whose progress DataDir may have. Only the goroutine that is writing uses it.
	saved map[int]savedProgress
	// written is the last record that the tracker has tried to write. Only that goroutine uses it.
	written record
}

// open compares the database with DataDir, and returns what still holds of the state that the last process has left.
// The caller must advance the bookmark before any change, so that the result counts only once.
func (t *bookmarkTracker) open(ctx context.Context, generation uint64) (savedState, error) {
	last, err := readRecord(t.path, generation)
	if err != nil {
		return savedState{}, err
	}
	if last != nil {
		t.hadFormat1 = last.Format == 1
		t.witness.inherit(last.Witness)
		if last.Start+1 != t.start {
			last.Replicas = nil
		}
		// After a power failure the database is often not up yet. A start that fails for that reason loses no position.
		if err := t.writeRecord(ctx, last.Bookmark, last.savedState); err != nil {
			return savedState{}, err
		}
	}
	text, err := t.read(ctx)
	if err != nil {
		return savedState{}, err
	}
	switch found := parseBookmark(text); {
	case t.isForeign(found):
		return savedState{}, errForeignDatabase
	case last == nil: // The node is new, or its build had no bookmarks. Nothing says that the data is old.
		t.formerCluster = found.Cluster
	case found.continues(last.Bookmark):
		t.expected.Store(&last.Bookmark)
		last.Replicas = last.validReplicas(found)
		t.witness.setDoubted(last.doubted(found))
		t.witness.inquiry.begin(last.HasStopped)
		return last.savedState, nil
	default:
		if err := t.reportLoss(); err != nil {
			return savedState{}, err
		}
		t.witness.setDoubted(stamp{})
	}
	return savedState{}, t.adopt(ctx, text)
}

// isForeign reports whether the database is another cluster's, so that the node must leave it alone.
func (t *bookmarkTracker) isForeign(found bookmark) bool {
	return t.path != "" && found.isForeignTo(t.owner)
}

// verify returns nil if the database has not been emptied or replaced. Otherwise it reports that as a loss of data, and
// returns errDataReplaced. A nil tracker verifies nothing.
func (t *bookmarkTracker) verify(ctx context.Context) error {
	if t == nil {
		return nil
	}
	expected := t.expected.Load() // The bookmark may advance during the read, but not before this.
	text, err := t.read(ctx)
	if err != nil || (expected != nil && parseBookmark(text).continues(*expected)) {
		return err
	}
	return t.whileWriting(ctx, func() error {
		_, err := t.check(ctx)
		return err
	})
}

// advance increments the bookmark, which turns all earlier dumps into older data.
func (t *bookmarkTracker) advance(ctx context.Context) error {
	return t.whileWriting(ctx, func() error { return t.increment(ctx, t.stateForCrash()) })
}

// erase removes the progress of a replica from DataDir. The caller has made it unknown. A nil tracker has saved none.
func (t *bookmarkTracker) erase(ctx context.Context, partition int) error {
	if t == nil {
		return nil
	}
	return t.whileWriting(ctx, func() error {
		if _, isSaved := t.saved[partition]; !isSaved {
			return nil
		}
		return t.increment(ctx, t.stateForCrash())
	})
}

// close advances the bookmark for the last time, and leaves the progress of the replicas to the next process.
func (t *bookmarkTracker) close(ctx context.Context, state savedState) error {
	if err := t.beginWriting(ctx); err != nil { // It never ends, so nothing overwrites the record.
		return err
	}
	return t.increment(ctx, state)
}

func (t *bookmarkTracker) beginWriting(ctx context.Context) error {
	select {
	case t.writing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *bookmarkTracker) whileWriting(ctx context.Context, f func() error) error {
	if err := t.beginWriting(ctx); err != nil {
		return err
	}
	defer func() { <-t.writing }()
	return f()
}

func (t *bookmarkTracker) increment(ctx context.Context, state savedState) error {
	text, err := t.check(ctx)
	if err != nil {
		return err
	}
	found := parseBookmark(text)
	next := bookmark{ID: found.ID, Count: found.Count + 1, Cluster: cmp.Or(clusterTag(t.clusterID()), found.Cluster)}
	return t.replace(ctx, text, next, state)
}

// check returns the stored bookmark if it is valid. Otherwise it reports the loss, once, and replaces the bookmark.
func (t *bookmarkTracker) check(ctx context.Context) (string, error) {
	text, err := t.read(ctx)
	if err != nil {
		return "", err
	}
	if expected := t.expected.Load(); expected != nil {
		if parseBookmark(text).continues(*expected) {
			return text, nil
		}
		if err := t.reportLoss(); err != nil {
			return "", err
		}
		t.expected.Store(nil)
	}
	if t.isForeign(parseBookmark(text)) {
		wakeup.Signal(t.foreign)
		return "", errForeignDatabase
	}
	if err := t.adopt(ctx, text); err != nil {
		return "", err
	}
	return "", errDataReplaced
}

// distrust reports a loss of data although the bookmark is valid, and replaces the bookmark.
func (t *bookmarkTracker) distrust(ctx context.Context) error {
	if err := t.reportLoss(); err != nil {
		return err
	}
	return t.whileWriting(ctx, func() error {
		t.expected.Store(nil)
		_, err := t.check(ctx)
		return err
	})
}

func (t *bookmarkTracker) reportLoss() error {
	t.logger.Warn("the store's database was emptied or replaced by an older one; the replicas will copy again")
	return t.recordLoss()
}

// adopt gives the database a bookmark that no dump has.
func (t *bookmarkTracker) adopt(ctx context.Context, old string) error {
	return t.replace(ctx, old, bookmark{ID: rand.Text(), Cluster: parseBookmark(old).Cluster}, savedState{})
}

// replace stores a bookmark in the database, and then in DataDir.
func (t *bookmarkTracker) replace(ctx context.Context, old string, next bookmark, state savedState) error {
	if err := ctx.Err(); err != nil { // No record would follow, and the one in DataDir would lose its positions.
		return err
	}
	want := next.String()
	if t.format() == 1 {
		want = strings.TrimSuffix(want, "."+next.Cluster)
	}
	err := t.calls.run(ctx, methodSwap, allPartitions, func(*call) error {
		if err := t.backend.SwapBookmark(ctx, old, want); err != nil {
			return err
		}
		text, err := t.read(ctx)
		if err == nil && text != want {
			err = fmt.Errorf("the database has %.80q instead of %q: "+
				"give each node a database of its own, and check both methods of the bookmark", text, want)
		}
		return err
	})
	if err != nil {
		return err
	}
	t.expected.Store(&next)
	t.witness.advanced.Wake()
	return t.writeRecord(ctx, next, state)
}

// format returns the format to write. Until a cluster of version 11 has migrated, its old build may return.
func (t *bookmarkTracker) format() int {
	if t.hadFormat1 && t.clusterVersion() < version.FirstCluster {
		return 1
	}
	return recordFormat
}

// rewriteRecord saves the state of the witness, and leaves the bookmark as it is.
func (t *bookmarkTracker) rewriteRecord(ctx context.Context) error {
	return t.whileWriting(ctx, func() error { return t.writeRecord(ctx, t.written.Bookmark, t.written.savedState) })
}

func (t *bookmarkTracker) writeRecord(ctx context.Context, stored bookmark, state savedState) error {
	if t.path == "" || ctx.Err() != nil { // A node that has stopped waiting no longer has the lock of DataDir.
		return ctx.Err()
	}
	// After an error, the file may be either record.
	maps.Copy(t.saved, state.Replicas)
	t.written = record{t.format(), stored, t.start, state, t.witness.snapshot()}
	if err := fsutil.WriteDurably(t.path, t.written.marshal()); err != nil {
		return err
	}
	clear(t.saved)
	maps.Copy(t.saved, state.Replicas)
	return nil
}

func (t *bookmarkTracker) read(ctx context.Context) (text string, err error) {
	err = guard.Isolate(func() (err error) {
		text, err = t.backend.Bookmark(ctx)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("store method Bookmark: %w", err)
	}
	return text, nil
}
