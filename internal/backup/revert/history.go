package revert

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/interrupt"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// History
//
// Suppose that a bad build has deleted Ann's row in entry 900 of partition 3, and that the row is absent now. She may
// have signed up again and deleted her account. An absent row has no revision, so only the log can tell.
//
// The archive had reached entry 950 when the operator listed the change. The line's Trail says so, and whether the row
// had changed by then. The revert reads the entries after 950 from the cluster. If no replica has them any more, it
// reads them from the archive, and the newest ones from the cluster. If both lack entries 960 to 970, the row is
// unverified. The revert continues after 970 all the same, because a change that it finds there still counts.

const (
	// maxArchiveReads limits how often one catchUp turns to the archive. Under a heavy load, the logs may have moved on
	// each time that it returns.
	maxArchiveReads = 8
	// silentLogTimeout is how long catchUp waits for a partition. It covers a failover.
	silentLogTimeout = 30 * time.Second
	silentLogPause   = 200 * time.Millisecond
)

// trailEnd is the place up to which a Trail knows a log.
type trailEnd struct {
	shard
	through position
}

func (t *Trail) end() trailEnd {
	return trailEnd{shard: shard{partition: t.Partition, count: t.Partitions}, through: t.Through}
}

// heirs returns the partitions that have the keys of a shard now that there are count of them. After a split, each
// continues the log of its parent.
func (s shard) heirs(count int) (partitions []int) {
	if s.partition < 0 || s.partition >= s.count || count%s.count != 0 {
		return nil
	}
	for partition := s.partition; partition < count; partition += s.count {
		partitions = append(partitions, partition)
	}
	return partitions
}

// logReader is the progress in the log of one partition. Its zero value is for a log that no trail leads to.
type logReader struct {
	// The history has every change after from, up to through.
	from, through position
	// restarts has the ends of the trails, and archived has where an archive continues after its next gap. The reader
	// may continue from any of them.
	restarts []position
	archived position
}

func (l *logReader) isNeeded() bool { return l.through != position{} }

// skip gives up on the entries up to the next restart, or else up to the end of the log. It reports whether it is at
// that end.
func (l *logReader) skip(end position) (isAtEnd bool) {
	next := end
	for _, restart := range append(slices.Clip(l.restarts), l.archived) {
		if l.through.precedes(restart) && restart.precedes(next) {
			next = restart
		}
	}
	l.from, l.through = next, next
	return next == end
}

// history finds the changes that have followed the deletes of an Input.
type history struct {
	input   *Input
	cluster Cluster
	// archives has the directories to read.
	archives []string
	// isBlind means that the cluster's logs cannot help.
	isBlind bool

	// version is that of the topology, and incarnations has the incarnationOf each of its tables.
	version      uint64
	incarnations map[string]uint64
	// logs has an element for each partition.
	logs []logReader
	// blindness says why the logs or an archive could not be read, or is nil.
	blindness error
}

// follows returns the obstacle between a change and the row's next listed one, which has a revision. With the revision
// 0, it returns the obstacle between the change and the last catchUp. The change must have left the row absent.
func (h *history) follows(c *change, revision uint64) (Outcome, error) {
	var next uint64
	for item, err := range h.input.store.sorted.Ascend(spaceHistory.key().row(c.row()), key{}.number(c.Revision+1)) {
		if err != nil {
			return 0, err
		}
		next = binary.BigEndian.Uint64(item.Suffix)
		break
	}
	if c.Trail != nil {
		next = earliest(next, c.Trail.Next)
	}
	switch {
	case next != 0 && (revision == 0 || next < revision):
		return DeletedLater, nil
	case !h.continues(c):
		return Unverified, nil
	}
	return 0, nil
}

// continues reports whether the history and the trail of a change together have all later changes of its row.
func (h *history) continues(c *change) bool {
	if c.Trail == nil || h.isBlind || h.incarnations[c.Table] != c.Trail.Incarnation {
		return false
	}
	heirs := c.Trail.end().heirs(len(h.logs))
	return len(heirs) > 0 && !slices.ContainsFunc(heirs, func(partition int) bool {
		return c.Trail.Through.precedes(h.logs[partition].from)
	})
}

// catchUp reads the logs until it has passed every write that was acknowledged before the call.
func (h *history) catchUp(ctx context.Context) error {
	isDone := make(map[int]bool)
	isPending := func(partition int) bool { return h.logs[partition].isNeeded() && !isDone[partition] }
	for archiveReads, lastPage := 0, time.Now(); !h.isBlind; {
		request, pending := tablebackup.ChangesRequest{Version: h.version}, 0
		for partition, log := range h.logs {
			var after tablebackup.Position // The node sends no entries for this one.
			if isPending(partition) {
				after = tablebackup.Position{Epoch: log.through.Epoch, Index: log.through.Index}
				pending++
			}
			request.Positions = append(request.Positions, after)
		}
		if pending == 0 && h.version != 0 {
			return nil
		}
		changes, err := h.cluster.Changes(ctx, request)
		if h.isBlind = errors.Is(err, ErrLogsDenied); h.isBlind {
			h.blindness = err
			return nil
		} else if err != nil {
			return err
		}
		if h.adopt(&changes); len(h.logs) != len(request.Positions) {
			clear(isDone)
			continue
		}
		changes.Pages = slices.DeleteFunc(changes.Pages, func(page tablebackup.Page) bool {
			return page.Partition < 0 || page.Partition >= len(h.logs) || !isPending(page.Partition)
		})
		ends, err := h.addPages(changes.Pages, isDone)
		if err == nil && len(ends) > 0 {
			archiveReads++
			err = h.bridge(ctx, ends, archiveReads <= maxArchiveReads, isDone)
		}
		switch {
		case err != nil:
			return err
		case len(changes.Pages) > 0:
			lastPage = time.Now()
		case time.Since(lastPage) > silentLogTimeout:
			return fmt.Errorf(`%w: %d partitions do not respond: see "clusterkit status"`,
				topology.ErrUnavailable, pending)
		case changes.Interruption == "" && !wakeup.Sleep(ctx, silentLogPause):
			return ctx.Err()
		}
	}
	return nil
}

// adopt takes the topology of a response. An interruption needs nothing else: a loss shows as a gap in a log, and a
// restore or a drop as a new incarnation.
func (h *history) adopt(changes *tablebackup.Changes) {
	h.version = changes.Version
	if changes.Catalog != nil {
		h.incarnations = make(map[string]uint64)
		for i, table := range changes.Catalog.Tables {
			h.incarnations[table.Name] = incarnationOf(&changes.Catalog.Tables[i])
		}
	}
	if changes.Partitions == len(h.logs) {
		return
	}
	parents := h.logs
	h.logs = make([]logReader, changes.Partitions)
	for end := range h.input.trailEnds {
		for _, partition := range end.heirs(len(h.logs)) {
			log := &h.logs[partition]
			if log.restarts = append(log.restarts, end.through); !log.isNeeded() || end.through.precedes(log.from) {
				log.from, log.through = end.through, end.through
			}
		}
	}
	for index, parent := range parents {
		for _, partition := range (shard{partition: index, count: len(parents)}).heirs(len(h.logs)) {
			if log := &h.logs[partition]; log.isNeeded() && parent.isNeeded() {
				log.from, log.through = parent.from, parent.through
			}
		}
	}
}

// addPages stores the pages of the cluster. It returns where each log ends that has had a gap, by partition.
func (h *history) addPages(pages []tablebackup.Page, isDone map[int]bool) (ends map[int]position, _ error) {
	ends = make(map[int]position)
	for i, page := range pages {
		if page.Gap != "" {
			ends[page.Partition] = positionOf(page.Through)
			continue
		}
		if err := h.store(&pages[i]); err != nil {
			return nil, err
		}
		h.logs[page.Partition].through, isDone[page.Partition] = positionOf(page.Through), !page.More
	}
	return ends, nil
}

func (h *history) store(page *tablebackup.Page) error {
	return storeRevisions(h.input.store.sorted, page, func(table string) bool {
		_, isListed := h.input.formats[table]
		return isListed
	}, nil)
}

// bridge advances the logs that the cluster cannot continue. Where no archive can do so either, it skips entries.
func (h *history) bridge(ctx context.Context, ends map[int]position, mayReadArchives bool, isDone map[int]bool) error {
	before := slices.Clone(h.logs)
	for i := 0; i < len(h.archives) && mayReadArchives; i++ {
		if err := h.readArchive(ctx, h.archives[i], ends); err != nil {
			return err
		}
	}
	for partition, end := range ends {
		if log := &h.logs[partition]; log.through == before[partition].through {
			isDone[partition] = log.skip(end)
		}
	}
	return nil
}

// readArchive advances some logs up to their first gap in an archive, and stores the changes beyond that too.
func (h *history) readArchive(ctx context.Context, dir string, wanted map[int]position) error {
	index, err := interrupt.Await(ctx, func() (*archive.Index, error) { return archive.Open(dir) })
	if err != nil {
		h.blindness = fmt.Errorf("the archive cannot be read: %w", err)
		return ctx.Err()
	}
	isEarlyEnough := func(start archive.LogStart) bool {
		for partition := range wanted {
			if len(start.Positions) == 0 {
				return false
			}
			p := positionOf(start.Positions[partition%len(start.Positions)])
			if p == (position{}) || h.logs[partition].through.precedes(p) {
				return false
			}
		}
		return true
	}
	return index.ReadLogs(ctx, h.cluster.ID(), isEarlyEnough, func(page *archive.LogPage) error {
		isNew := false
		for _, partition := range (shard{partition: page.Partition, count: page.Partitions}).heirs(len(h.logs)) {
			if _, isWanted := wanted[partition]; isWanted {
				isNew = h.logs[partition].addArchived(page) || isNew
			}
		}
		if !isNew {
			return nil
		}
		return h.store(&page.Page)
	})
}

// addArchived advances to the end of a page if that continues the log. It reports whether the page has news.
func (l *logReader) addArchived(page *archive.LogPage) (isNew bool) {
	after, through := positionOf(page.After), positionOf(page.Through)
	switch {
	case !l.through.precedes(through):
		return false
	case page.Gap == "" && !l.through.precedes(after):
		l.through = through
	case l.through.precedes(l.archived): // This is not the first page after the gap.
	case page.Gap == "":
		l.archived = after
	default:
		l.archived = through
	}
	return true
}
