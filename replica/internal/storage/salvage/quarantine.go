package salvage

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// quarantineAttempts limits how often a quarantine starts over because it has found more damage.
const quarantineAttempts = 8

var errMissing = errors.New("the replica that sent the snapshot could not read these keys")

// Discard durably clears the known damage in a span. It keeps the values that a quarantine proves to be current, and
// makes the other damaged keys absent.
func (x *Exciser) Discard(ctx context.Context, span kv.Span) error {
	unlock, err := x.store.Lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := x.quarantineEach(ctx, func(d sstables.Defect) bool { return d.Span.Overlaps(span) }); err != nil {
		return err
	}
	return x.tracker.clearDamage(span)
}

// quarantineFile reads a file again, and then quarantines the defects that match.
func (x *Exciser) quarantineFile(ctx context.Context, path string, match func(sstables.Defect) bool) error {
	unlock, err := x.store.Lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := x.tracker.inspect(path); err != nil {
		return err
	}
	return x.quarantineEach(ctx, match)
}

// quarantineEach quarantines defects until none matches. It requires Store.Lock.
func (x *Exciser) quarantineEach(ctx context.Context, match func(sstables.Defect) bool) error {
	for {
		defects := x.tracker.Current().defects
		index := slices.IndexFunc(defects, match)
		if index < 0 {
			return nil
		}
		if err := x.quarantine(ctx, defects[index].Extent); err != nil {
			return err
		}
	}
}

// quarantine turns the defects in a span into holes. It requires Store.Lock.
//
// Pebble can neither compact an sstable with a bad block nor split it inside that block. It can only excise the whole
// span, from all levels. Quarantine therefore puts back the values that are known to be current. The other versions
// must not be served, because the bad block may have replaced them. Hard links keep them until the hole is repaired.
//
// The holes are durable and published before the excise, so neither a crash nor a concurrent read sees a missing
// key as absent.
func (x *Exciser) quarantine(ctx context.Context, span kv.Span) error {
	resume, err := x.store.PauseCompactions(ctx)
	if err != nil {
		return err
	}
	defer resume()
	for attempt := 1; ; {
		obstacle, err := x.tryExcise(ctx, span, x.quarantineFenced)
		switch {
		case !obstacle.IsEmpty():
			span = span.Enclose(obstacle)
		case errors.Is(err, kv.ErrDamaged) && attempt < quarantineAttempts:
			attempt++
		default:
			return err
		}
	}
}

func (x *Exciser) quarantineFenced(check *exciseCheck) error {
	span := check.span
	infos, err := x.dir.Overlapping(span)
	if err != nil {
		return err
	}
	if err := x.tracker.pruneDefects(); err != nil {
		return err
	}
	salvaged := x.store.NewFile(span)
	defer salvaged.Discard()
	defects, err := x.salvage(span, infos, salvaged.Add)
	if err != nil {
		return err
	}
	paths, err := salvaged.Finish()
	if err != nil {
		return err
	}
	if err := x.addHoles(defects, infos); err != nil {
		return err
	}
	if err := x.ingest(check, paths); err != nil {
		return err
	}
	if len(defects) > 0 {
		x.tracker.logger.Warn("storage set damaged data aside", "dir", x.dir.Path, "spans", len(defects))
	}
	return x.tracker.pruneDefects()
}

// salvage visits the current values of a fenced span, which has the given sstables. It returns the defects in the span.
func (x *Exciser) salvage(span kv.Span, infos []sstables.Info, visit Visitor) ([]sstables.Defect, error) {
	iterator, damage, err := x.store.NewIterator(span)
	if err != nil {
		return nil, err
	}
	source := x.newSalvager(iterator, damage.defectsIn(span))
	// Writes wait for the salvage, so all defects share one search limit.
	searchable := x.searchableSSTables(span, infos, source.defects)
	source.sstablesToSearch = func(kv.Span) []sstables.Info { return searchable }
	err = source.each(span, visit)
	return source.defects, cmp.Or(err, source.close())
}

// addHoles records a hole for each defect, and keeps the sstables.
func (x *Exciser) addHoles(defects []sstables.Defect, infos []sstables.Info) error {
	if len(defects) == 0 {
		return nil
	}
	fs := x.dir.Options.FS
	var kept []string
	for _, t := range infos {
		kept = append(kept, KeptPrefix+fs.PathBase(t.Path))
	}
	holes := slices.Clone(x.tracker.Current().holes)
	for _, d := range defects {
		h := hole{Start: d.Span.Start, End: d.Span.End, File: fs.PathBase(d.File), Cause: d.Err.Error(), Kept: kept}
		// An earlier attempt or an earlier snapshot may have recorded the hole. Its sstables stay.
		isReplaced := func(old hole) bool { return old.File == h.File && d.Span.Covers(old.span()) }
		for _, old := range holes {
			if isReplaced(old) {
				h.Kept = slices.Concat(h.Kept, old.Kept)
				slices.Sort(h.Kept)
				h.Kept = slices.Compact(h.Kept)
			}
		}
		holes = append(slices.DeleteFunc(holes, isReplaced), h)
	}
	if err := x.tracker.saveHoles(holes); err != nil {
		return err
	}
	for i, t := range infos {
		err := vfs.LinkOrCopy(fs, t.Path, x.dir.Join(kept[i]))
		if err != nil && !errors.Is(err, os.ErrExist) && !errors.Is(err, os.ErrNotExist) {
			return x.store.WriteError(err)
		}
	}
	return x.tracker.syncDir()
}

// addMissing records a hole for each span that an install is about to empty. It requires a fence around them.
func (x *Exciser) addMissing(ctx context.Context, spans []kv.Span) error {
	if len(spans) == 0 {
		return nil
	}
	// A compaction could delete an sstable before it is linked.
	resume, err := x.store.PauseCompactions(ctx)
	if err != nil {
		return err
	}
	defer resume()
	infos, err := x.dir.List(func(t sstables.Info) bool {
		return slices.ContainsFunc(spans, func(span kv.Span) bool { return t.Span.Overlaps(span) })
	})
	if err != nil {
		return err
	}
	var defects []sstables.Defect
	for _, span := range spans {
		damage := kv.DamageError{Span: span, File: HolesName, Err: errMissing}
		defects = append(defects, sstables.Defect{DamageError: damage})
	}
	x.tracker.logger.Warn("a snapshot lacks damaged keys; storage keeps its older copy of them",
		"files", x.dir.Join(KeptPrefix+"*"), "count", len(infos))
	return x.addHoles(defects, infos)
}
