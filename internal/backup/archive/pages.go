package archive

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// LogPage is an archived page with its place in a log.
type LogPage struct {
	tablebackup.Page
	// Partitions is the number that the cluster had.
	Partitions int
	// After is the position that the entries follow. It means nothing if the page has a Gap.
	After tablebackup.Position
}

// LogStart says how far the archiver had read the logs when it began a file.
type LogStart struct {
	// Time is no earlier than that of any entry that it had read.
	Time time.Time
	// Positions has one element for each partition. It is zero where the archiver had no position.
	Positions []tablebackup.Position
}

// ReadLogs calls visit for the pages from the newest file that isEarlyEnough to the end, and stops at the first error.
// It reads the files of one cluster, or all files if clusterID is empty. A page is valid only during the call.
//
// It needs no full backup, so it also has the pages from the time of a gap. It passes over missing and damaged files.
// The caller notices those because a page does not continue the previous one of its partition.
func (x *Index) ReadLogs(
	ctx context.Context, clusterID string, isEarlyEnough func(LogStart) bool, visit func(*LogPage) error,
) error {
	archives := make(map[string][]summary)
	for _, file := range x.files {
		if clusterID == "" || file.ClusterID == clusterID {
			archives[file.Archive] = append(archives[file.Archive], file)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(archives)) {
		files := archives[name]
		slices.SortFunc(files, func(a, b summary) int {
			return cmp.Or(cmp.Compare(a.After, b.After), cmp.Compare(a.Last, b.Last), cmp.Compare(a.Name, b.Name))
		})
		first := len(files) - 1
		for ; first > 0 && ctx.Err() == nil; first-- {
			if start, isReadable := x.readLogStart(files[first].Name); isReadable && isEarlyEnough(start) {
				break
			}
		}
		for _, file := range files[first:] {
			if err := x.readPages(ctx, file.Name, visit); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

func (x *Index) readLogStart(name string) (start LogStart, isReadable bool) {
	f, err := openChanges(x.dir, name)
	if err != nil {
		return start, false
	}
	defer f.close()
	first, err := f.next()
	if err != nil || first.Header == nil {
		return start, false
	}
	return LogStart{Time: first.Header.State.Time, Positions: first.Header.State.Request().Positions}, true
}

func (x *Index) readPages(ctx context.Context, name string, visit func(*LogPage) error) error {
	_, err := replayFile(x.dir, name, func(before *State, round *Round) error {
		for _, page := range round.Pages {
			placed := LogPage{Page: page, Partitions: round.Partitions}
			if round.Interruption == "" {
				placed.Partitions, placed.After = len(before.Partitions), before.Partitions[page.Partition].Position
			}
			if placed.After == (tablebackup.Position{}) {
				placed.Gap = cmp.Or(placed.Gap, "the archiver had no position")
			}
			if err := visit(&placed); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
	if errors.Is(err, ErrDamaged) {
		return ctx.Err()
	}
	return err
}
