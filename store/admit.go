package store

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Admitting a database
//
// A node overwrites and drops partitions as its cluster says, so it must know whose rows those are. If its DataDir
// belongs to no cluster, it changes no row and no existing bookmark until this table allows it:
//
//	the database has           bootstrap alone  bootstrap with others  join a cluster
//	no bookmark and no rows    yes              yes                    yes
//	no bookmark, but rows      yes: an import   no                     no
//	the bookmark of a cluster  no               no                     only that one
//
// The first of several initial members also asks the others, so that no cluster serves without their rows.
//
// A node whose DataDir has a cluster refuses only the bookmark of another one. Rows without a bookmark are then its
// own, from a build that had none. A volatile store promises to keep nothing, so it passes in any case.

const (
	// searchTimeout limits one search for rows. It is long, because a slow Save must not keep a node out forever.
	searchTimeout = 5 * time.Minute
	// memberTimeout is how long a new cluster waits for an initial member that has not started. A majority must
	// suffice in the end. If that member has rows, it later refuses to join, and keeps them.
	memberTimeout = 15 * time.Second
)

// The values of ckhttp.JoinInfo.Database.
const (
	databaseUnchecked = "unchecked" // It may have rows.
	databaseUsed      = "used"      // It has rows, or the bookmark of a cluster.
)

var (
	errNoBookmark = fmt.Errorf("%w: the store is durable, but its backend has no bookmark, so an emptied database "+
		"would be copied over the others: add the two methods of store.Bookmarker; or set store.Options.InDataDir if "+
		"the data is inside DataDir, or Options.Storage to StorageVolatile if it is in memory", clusterkit.ErrInvalid)
	errForeignDatabase = outcome.Wrap(clusterkit.ErrRefused, errors.New("the database has the bookmark of a cluster "+
		"to which this node does not belong: start the node with the DataDir that it had with this database, or give "+
		"it its own or an empty database; to import the rows into a new cluster, delete the bookmark"))
	errUnknownRows = outcome.Wrap(clusterkit.ErrRefused, errors.New("the database has rows that no cluster has "+
		"written, and other nodes would overwrite them: give this node an empty database; to import the rows, start "+
		"it alone as the first node of a new cluster; if there are no rows, implement store.EmptyChecker"))
)

// admission is the state of a store until it has a cluster. Store.open sets start.
type admission struct {
	start attach.StoreStart
	// done is closed once the store may change its database.
	done chan struct{}
	// database is what the node tells other initial members; see describeDatabase.
	database atomic.Pointer[string]
	// memberDeadline is zero until the node could first have created a cluster. Only Admit uses it.
	memberDeadline time.Time
}

func (a *admission) isDone() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

// Admit implements attach.Store.
func (a attachment) Admit(ctx context.Context, clusterID string, partitions int, ask attach.AskMembers) error {
	if a.admission.isDone() {
		return nil
	}
	var err error
	if partitions > 0 {
		err = admitter(a).checkDatabase(ctx, clusterID, partitions)
	} else if err = admitter(a).checkForNewCluster(ctx); err == nil && ask != nil {
		if a.admission.memberDeadline.IsZero() {
			a.admission.memberDeadline = time.Now().Add(memberTimeout)
		}
		err = checkMembers(ask(), time.Now().Before(a.admission.memberDeadline))
	}
	if err == nil {
		err = a.takeDatabase(clusterID)
	}
	if err != nil {
		return fmt.Errorf("clusterkit: open the store: %w", err)
	}
	return nil
}

// admitter decides whether the store may take its database.
type admitter struct{ *Store }

// checkForNewCluster returns nil if the database may become part of a new cluster.
func (s admitter) checkForNewCluster(ctx context.Context) error {
	if s.admission.start.MayImport {
		return s.checkDatabase(ctx, "", 0)
	}
	return s.checkDatabase(ctx, "", s.admission.start.Partitions)
}

// checkDatabase returns ErrRefused if the database belongs to another cluster than that with an ID, or has unknown rows
// in some of the partitions. It returns ErrNotReady if it cannot tell.
func (s admitter) checkDatabase(ctx context.Context, clusterID string, partitions int) error {
	found, err := s.readBookmark(ctx)
	switch {
	case err != nil:
		return outcome.Wrap(clusterkit.ErrNotReady, err)
	case found.isForeignTo(clusterID):
		return errForeignDatabase
	case found.Cluster != "" || partitions == 0:
		return nil
	}
	err = s.within(ctx, searchTimeout, func(ctx context.Context) error {
		empty, err := isEmpty(ctx, s.backend, partitions)
		if err != nil && s.hasOwnBookmark() && found == (bookmark{}) && s.markUnclaimed(ctx) == nil {
			empty, err = isEmpty(ctx, s.backend, partitions)
		}
		if err == nil && !empty {
			return errUnknownRows
		}
		return err
	})
	if err != nil && !errors.Is(err, errUnknownRows) {
		return outcome.Wrap(clusterkit.ErrNotReady, fmt.Errorf("cannot tell whether the database is empty: %w; "+
			"repair that method, or implement store.EmptyChecker", err))
	}
	return err
}

// markUnclaimed gives a database without a bookmark one that names no cluster. A backend may refuse every other call
// until it has one, so that it notices an emptied database.
func (s admitter) markUnclaimed(ctx context.Context) error {
	return s.bookmarks.whileWriting(ctx, func() error {
		return guard.Isolate(func() error {
			return s.bookmarks.backend.SwapBookmark(ctx, "", bookmark{ID: rand.Text()}.String())
		})
	})
}

// readBookmark returns the zero value if the backend has no bookmark.
func (s admitter) readBookmark(ctx context.Context) (bookmark, error) {
	if s.bookmarks == nil {
		return bookmark{}, nil
	}
	var text string
	err := s.within(ctx, 2*probeTimeout, func(ctx context.Context) (err error) {
		text, err = s.bookmarks.read(ctx)
		return err
	})
	if err != nil {
		return bookmark{}, fmt.Errorf("%w; start the database before the node", err)
	}
	return parseBookmark(text), nil
}

// checkMembers returns nil if a new cluster would lack no rows of its initial members. A silent member has no NodeID.
// The error is ErrRefused if it would, and ErrNotReady if the node must ask again.
func checkMembers(members map[string]ckhttp.JoinInfo, awaitsSilent bool) (err error) {
	for _, id := range slices.Sorted(maps.Keys(members)) {
		switch info := members[id]; {
		case info.Database == databaseUsed:
			return outcome.Wrap(clusterkit.ErrRefused, fmt.Errorf("a new cluster would lack the data in the database "+
				"of %s: start each node with the DataDir that it had with its database, or give %[1]s an empty one; "+
				"to import its rows, delete any bookmark, and start it alone as the first node", id))
		case info.Database != "" || info.ClusterID != "" || (info.NodeID == "" && awaitsSilent):
			err = outcome.Wrap(clusterkit.ErrNotReady,
				fmt.Errorf("waiting for %s to confirm that its database is empty: start that node", id))
		}
	}
	return err
}

// awaitAdmission returns false if ctx ends first. In the meantime it finds out what to tell the other initial members.
func (s admitter) awaitAdmission(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.goroutines.Go(func() {
		for isKnown := s.admission.isDone(); !isKnown; {
			switch err := s.checkForNewCluster(ctx); {
			case err == nil:
				isKnown = true
				s.admission.database.Store(new(""))
			case errors.Is(err, clusterkit.ErrRefused):
				isKnown = true
				s.admission.database.Store(new(databaseUsed))
			default:
				isKnown = !wakeup.Sleep(ctx, time.Second)
			}
		}
	})
	return wakeup.Wait(ctx, s.admission.done)
}

// describeDatabase returns ckhttp.JoinInfo.Database. A node that may import rows does not look for them, so the others
// wait until it has all partitions. They then copy, whereas the first replicas of a partition would not.
func (s admitter) describeDatabase() string {
	partitions := s.ownership.Topology().Partitions
	isUnplaced := func(p *topology.Partition) bool { return p.Epoch == 0 }
	switch database := s.admission.database.Load(); {
	case len(partitions) > 0 && !slices.ContainsFunc(partitions, isUnplaced):
		return ""
	case s.admission.start.MayImport && !s.admission.start.IsVolatile:
		return databaseUnchecked
	case s.admission.isDone():
		return ""
	case database == nil:
		return databaseUnchecked
	default:
		return *database
	}
}
