package archive

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// Index describes the files that a directory had at one time. An archiver may write to the directory concurrently.
// The index needs about 1 KB for each file. It is not safe for concurrent use.
type Index struct {
	dir   string
	files map[string]summary
	// damage has an error for each file that is known to be unusable, by name.
	damage map[string]error
}

// Open reads the summaries in a directory. It returns an error if that has no archive, or one of another version.
func Open(dir string) (*Index, error) {
	x, err := readIndex(dir)
	if err == nil && len(x.files)+len(x.damage) == 0 {
		return nil, fmt.Errorf(`%s has no archive: give the directory of "clusterkit backup --follow"`, dir)
	}
	return x, err
}

// readIndex is Open for a directory that may be empty.
func readIndex(dir string) (*Index, error) {
	names, err := listChanges(dir)
	if err != nil {
		return nil, err
	}
	x := &Index{dir: dir, files: make(map[string]summary), damage: make(map[string]error)}
	for _, name := range names {
		switch file, err := readSummary(dir, name); {
		case err == nil:
			x.files[name] = file
		case errors.Is(err, errUnfinished) || (!exists(filepath.Join(dir, name)) && !x.hasOpen(name)):
			// The archiver has not written the header yet, or the file was old and has just been deleted.
		case errors.Is(err, ErrDamaged):
			x.damage[name] = err
		default:
			return nil, err
		}
	}
	return x, nil
}

// newestArchive returns the files of the archive that has the latest name, newest first. Their rounds give that order,
// because their names have the times of a clock that may have been set back.
func (x *Index) newestArchive() (files []summary) {
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(x.files))) {
		if file := x.files[name]; len(files) == 0 || file.Archive == files[0].Archive {
			files = append(files, file)
		}
	}
	slices.SortStableFunc(files, func(a, b summary) int { return cmp.Compare(b.Last, a.Last) })
	return files
}

func (x *Index) hasOpen(name string) bool { return exists(filepath.Join(x.dir, name+openSuffix)) }

func readSummary(dir, name string) (summary, error) {
	f, err := openChanges(dir, name)
	if err != nil {
		return summary{}, err
	}
	defer f.close()
	return f.readSummary()
}

func (x *Index) summaryOf(name string) (summary, error) {
	file, found := x.files[name]
	if err := x.damage[name]; err != nil || found {
		return file, err
	}
	return file, missing(name)
}

// previousOf returns the file with the rounds before those of next.
func previousOf(next summary, summaryOf func(name string) (summary, error)) (summary, error) {
	previous, err := summaryOf(next.Previous)
	if err == nil && (previous.Last != next.After || previous.Name == next.Name) {
		return previous, damaged(next.Previous, "it was copied while it was still open")
	}
	return previous, err
}

// chainOf returns the names of the files with the rounds that follow after, up to the file last, oldest first.
func chainOf(last summary, after uint64, summaryOf func(name string) (summary, error)) (names []string, err error) {
	for file := last; !slices.Contains(names, file.Name); {
		names = append(names, file.Name)
		if file.After <= after {
			slices.Reverse(names)
			return names, nil
		}
		if file, err = previousOf(file, summaryOf); err != nil {
			return nil, err
		}
	}
	return nil, damaged(last.Name, "it precedes itself")
}

// Verify reads every file that a restore could need, and returns an error for each damaged one, ordered by name. The
// other methods then take that into account. It calls progress before each file.
func (x *Index) Verify(ctx context.Context, progress func(name string)) ([]error, error) {
	sources := make(map[string]Source)
	for _, file := range x.files {
		for _, span := range file.Spans {
			for _, source := range span.Sources {
				sources[source.File] = source
			}
		}
	}
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(x.files)), slices.Sorted(maps.Keys(sources))) {
		progress(name)
		var err error
		if source, isSource := sources[name]; isSource {
			err = x.ReadSource(ctx, source, func(io.Reader) error { return nil })
		} else {
			_, err = replayFile(x.dir, name, func(*State, *Round) error { return ctx.Err() })
		}
		if errors.Is(err, ErrDamaged) {
			x.damage[name] = err
		} else if err != nil && (exists(filepath.Join(x.dir, name)) || x.hasOpen(name)) {
			return nil, err
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	var damage []error
	for _, name := range slices.Sorted(maps.Keys(x.damage)) {
		damage = append(damage, x.damage[name])
	}
	return damage, nil
}

// ReadSource calls read with the file of a source, which is compressed with gzip. It then checks the file's checksum,
// also if read has failed, because damage would explain that. Once ctx is done, each read fails, and so does the call.
func (x *Index) ReadSource(ctx context.Context, source Source, read func(io.Reader) error) error {
	file, err := os.Open(filepath.Join(x.dir, filepath.Base(source.File))) //#nosec G304 -- the operator's directory
	if errors.Is(err, fs.ErrNotExist) {
		return missing(source.File)
	} else if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // opened read-only
	sum := sha256.New()
	content := io.TeeReader(contextReader{ctx: ctx, reader: file}, sum)
	readErr := read(content)
	if errors.Is(readErr, context.Canceled) {
		return readErr
	}
	if _, err := io.Copy(io.Discard, content); err != nil {
		return err
	}
	if hex.EncodeToString(sum.Sum(nil)) != source.SHA256 {
		return damaged(source.File, "its checksum does not match")
	}
	return readErr
}

// contextReader fails once its context is done.
type contextReader struct {
	ctx    context.Context
	reader io.Reader
}

func (r contextReader) Read(b []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.reader.Read(b)
}

// placedSpan is a span with its file. Its Cause is also set if a file that it needs is unusable.
type placedSpan struct {
	span
	file *summary
	// lacksFile means that such a file is the cause, and not a gap that the archiver has recorded.
	lacksFile bool
}

// hasSources reports whether a replay can start from the span.
func (s placedSpan) hasSources() bool { return len(s.Sources) > 0 && !s.lacksFile }

// lacksNoChange reports whether the archive has each change of the span, and the row before it.
func (s placedSpan) lacksNoChange() bool { return s.hasSources() && (s.Cause == "" || s.isLate()) }

// spans returns the spans of all files as they are for some tables, or else for all. Their rounds give the order.
func (x *Index) spans(tables []string) (spans []placedSpan) {
	// reach says how far back the rounds before a file are unbroken, and what ends them.
	type reach struct {
		after uint64
		end   error
	}
	reaches, sourceErrors, isContinued := make(map[string]reach), make(map[string]error), make(map[string]bool)
	for _, file := range x.files {
		isContinued[file.Previous] = true
	}
	for _, file := range slices.SortedFunc(maps.Values(x.files), func(a, b summary) int {
		return cmp.Or(cmp.Compare(a.After, b.After), cmp.Compare(a.Last, b.Last), cmp.Compare(a.Name, b.Name))
	}) {
		previous, err := previousOf(file, x.summaryOf)
		if reaches[file.Name] = reaches[previous.Name]; err != nil {
			reaches[file.Name] = reach{after: file.After, end: err}
		}
		for _, s := range file.Spans {
			err := x.damage[file.Name]
			for _, source := range s.Sources {
				if _, isKnown := sourceErrors[source.File]; !isKnown {
					sourceErrors[source.File] = x.checkSource(source)
				}
				err = cmp.Or(err, sourceErrors[source.File])
			}
			if r := reaches[file.Name]; len(s.Sources) > 0 && r.after > s.Sources[0].After {
				err = cmp.Or(err, r.end)
			}
			placed := placedSpan{span: s.concerning(tables), file: &file, lacksFile: len(s.Sources) > 0 && err != nil}
			if placed.lacksFile {
				placed.Cause, placed.Scope, placed.Faults = err.Error(), Scope{}, nil
			}
			spans = append(spans, placed)
		}
		if file.Undecided != nil && !isContinued[file.Name] {
			spans = append(spans, placedSpan{span: *file.Undecided, file: &file})
		}
	}
	return spans
}

func (x *Index) checkSource(source Source) error {
	if !exists(filepath.Join(x.dir, filepath.Base(source.File))) {
		return missing(source.File)
	}
	return x.damage[source.File]
}

// errLastRound ends a replay early.
var errLastRound = errors.New("the last round is read")

// replay calls visit for the rounds that follow the full backup of first, up to the end of last. The state is that
// before the round. If visit returns errLastRound, replay returns nil.
func (x *Index) replay(ctx context.Context, first, last placedSpan, visit func(*State, *Round) error) error {
	after := first.Sources[0].After
	names, err := chainOf(*last.file, after, x.summaryOf)
	if err != nil {
		return err
	}
	for _, name := range names {
		read, err := replayFile(x.dir, name, func(before *State, round *Round) error {
			if before.Rounds < after {
				return nil
			}
			if err := cmp.Or(ctx.Err(), visit(before, round)); err != nil || before.Rounds+1 < last.Last {
				return err
			}
			return errLastRound
		})
		if errors.Is(err, errLastRound) {
			return nil
		} else if err != nil {
			return err
		} else if read.summary.Last != x.files[name].Last {
			break
		}
	}
	return fmt.Errorf("the files in %s have changed while they were read: run the command again", x.dir)
}
