package wal

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const testSize = 16 * sectorSize

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func ignore([]byte) error { return nil }

func collect(batches *[]string) func([]byte) error {
	return func(batch []byte) error {
		*batches = append(*batches, string(batch))
		return nil
	}
}

func reopen(dir directory) (*Log, []string, error) {
	var batches []string
	log, err := open(dir, nil, testSize, randomID, collect(&batches))
	return log, batches, err
}

// sample returns a log that has reused a segment, and its batches.
func sample(t testing.TB) (*lossyDirectory, []string) {
	dir := newLossyDirectory()
	id := uint64(0x1122334455667700)
	log, err := open(dir, nil, testSize, func() uint64 { id++; return id }, ignore)
	check(t, err)
	batches := []string{"first", strings.Repeat("long", 150), "older end", "rotated", "", "last"}
	for range 5 {
		check(t, log.Append([]byte("discarded")))
	}
	for i, batch := range batches {
		if i%3 == 0 {
			check(t, log.Rotate([]byte(batch)))
		} else {
			check(t, log.Append([]byte(batch)))
		}
	}
	return dir, batches
}

// history is the model of a log.
type history struct{ older, current []string }

func (h history) batches() []string { return slices.Concat(h.older, h.current) }

// runUntilCut opens the log and writes to it. It returns the states that may be on disk afterwards.
func runUntilCut(t *testing.T, dir *lossyDirectory, state history, steps int) []history {
	log, _, err := reopen(dir)
	if errors.Is(err, errPowerFailure) {
		return []history{state}
	}
	check(t, err)
	for step := range steps {
		batch := strings.Repeat(string(rune('a'+len(state.current)+step)), []int{1200, 10, 600}[step%3])
		possible := []history{state}
		if len(batch) <= log.Remaining() {
			err = log.Append([]byte(batch))
			state.current = append(slices.Clone(state.current), batch)
		} else {
			err = log.Rotate([]byte(batch))
			possible = append(possible, history{current: state.current})
			state = history{state.current, []string{batch}}
		}
		if err != nil {
			if !errors.Is(log.Append(nil), errPowerFailure) || !errors.Is(log.Rotate(nil), errPowerFailure) {
				t.Fatalf("the log accepted a write after the error %v", err)
			}
			return append(possible, state)
		}
	}
	return []history{state}
}

// cutEverywhere cuts the power at every change with every subset of its sectors, and again after each recovery.
func cutEverywhere(t *testing.T, start *lossyDirectory, state history, steps []int) {
	if len(steps) == 0 {
		return
	}
	for cutAt := 1; cutAt < 100; cutAt++ {
		for survivors := range uint64(8) {
			dir := start.restart()
			dir.cutAt, dir.survivors = cutAt, survivors
			possible := runUntilCut(t, dir, state, steps[0])
			_, got, err := reopen(dir.restart())
			found := slices.IndexFunc(possible, func(h history) bool { return slices.Equal(h.batches(), got) })
			if err != nil || found < 0 {
				t.Fatalf("cut at change %d with sectors %03b: replayed %.3q, %v; want one of %.3q",
					cutAt, survivors, got, err, possible)
			}
			if dir.changes < cutAt {
				return
			}
			cutEverywhere(t, dir, possible[found], steps[1:])
		}
	}
	t.Fatal("the workload did not finish")
}

func TestLog_SurvivesPowerFailures(t *testing.T) {
	cutEverywhere(t, newLossyDirectory(), history{}, []int{13, 4})
}

func TestOpen_DroppedBatchNeverReappears(t *testing.T) {
	dir := newLossyDirectory()
	// Together, the two torn writes cover all sectors of the batch.
	for _, survivors := range []uint64{0b01, 0b10} {
		log, _, err := reopen(dir)
		check(t, err)
		dir.cutAt, dir.survivors = dir.changes+1, survivors
		if err := log.Append(bytes.Repeat([]byte{1}, 600)); !errors.Is(err, errPowerFailure) {
			t.Fatal(err)
		}
	}
	if _, got, err := reopen(dir); err != nil || len(got) != 0 {
		t.Fatalf("replayed %d batches, %v; want none", len(got), err)
	}
}

func TestOpen_DetectsBitFlips(t *testing.T) {
	original, want := sample(t)
	for file, name := range segmentNames {
		for offset := range original.files[name] {
			dir := original.restart()
			dir.files[name][offset] ^= 1 << (offset % 8)
			_, got, err := reopen(dir)
			inLastBatch := file == 0 && offset/sectorSize == 3
			switch {
			case offset >= 8 && offset < 12 && errors.Is(err, version.ErrIncompatible), errors.Is(err, ErrDamaged):
				if dir.changes != 0 || !slices.Equal(got, want[:len(got)]) {
					t.Fatalf("%s at %d: Open made %d changes and replayed %.9q", name, offset, dir.changes, got)
				}
			case err == nil && slices.Equal(got, want): // The bit is in padding or in unused space.
			case err == nil && inLastBatch && slices.Equal(got, want[:len(want)-1]):
			default:
				t.Fatalf("%s at %d: replayed %.9q, %v", name, offset, got, err)
			}
		}
	}
}

func TestOpen_RefusesInvalidLog(t *testing.T) {
	first, second := segmentNames[0], segmentNames[1]
	type files = map[string][]byte
	for name, test := range map[string]struct {
		damage func(files)
		want   error
	}{
		"current missing":  {func(f files) { delete(f, first) }, ErrDamaged},
		"older missing":    {func(f files) { delete(f, second) }, ErrDamaged},
		"truncated":        {func(f files) { f[first] = f[first][:2*sectorSize] }, ErrDamaged},
		"empty":            {func(f files) { f[second] = nil }, ErrDamaged},
		"zeroed":           {func(f files) { clear(f[first]) }, ErrDamaged},
		"all batches lost": {func(f files) { clear(f[first][sectorSize:]) }, ErrDamaged},
		"copied segment":   {func(f files) { f[second] = f[first] }, ErrDamaged},
		"misplaced batch": {func(f files) {
			copy(f[first][sectorSize:], f[first][2*sectorSize:3*sectorSize])
		}, ErrDamaged},
		"newer version": {func(f files) { f[second][8]++ }, version.ErrIncompatible},
		"generation gap": {func(f files) {
			older := header{size: testSize / 2, generation: 1}
			older.encode(f[second][:sectorSize])
		}, ErrDamaged},
	} {
		dir, _ := sample(t)
		test.damage(dir.files)
		before := dir.restart()
		if _, _, err := reopen(dir); !errors.Is(err, test.want) || !dir.equal(before) {
			t.Errorf("%s: got %v, want %v and no change", name, err, test.want)
		}
	}
}

func TestOpen_ReturnsReplayError(t *testing.T) {
	dir, _ := sample(t)
	want := errors.New("replay failed")
	if _, err := open(dir, nil, testSize, randomID, func([]byte) error { return want }); !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func TestOpen_RefusesInvalidSize(t *testing.T) {
	for _, size := range []int64{-1, minSize - 1, maxSize + 1} {
		if _, err := Open(t.TempDir(), size, nil, ignore); err == nil {
			t.Errorf("Open accepted the size %d", size)
		}
	}
}

func TestLog_FillsSegmentsExactlyAndKeepsItsSize(t *testing.T) {
	const size = 2 << 20
	dir := filepath.Join(t.TempDir(), "new", "log")
	log, err := Open(dir, size, nil, ignore)
	check(t, err)
	full := log.SegmentBytes()
	if log.Remaining() != full {
		t.Fatalf("%d bytes remain in an empty segment of %d", log.Remaining(), full)
	}
	check(t, log.Append([]byte("a")))
	want := []string{"a", strings.Repeat("b", log.Remaining()), strings.Repeat("c", full)}
	for _, err := range []error{log.Append([]byte(want[1] + "b")), log.Rotate([]byte(want[2] + "c"))} {
		if !errors.Is(err, ErrTooLarge) {
			t.Fatalf("got %v, want ErrTooLarge", err)
		}
	}
	check(t, log.Append([]byte(want[1])))
	check(t, log.Rotate([]byte(want[2])))
	check(t, log.Close())
	if err := log.Rotate(nil); !errors.Is(err, os.ErrClosed) {
		t.Fatalf("got %v, want os.ErrClosed", err)
	}

	var got []string
	log, err = Open(dir, 2*size, nil, collect(&got))
	check(t, err)
	if !slices.Equal(got, want) || log.SegmentBytes() != full || log.Remaining() != 0 {
		t.Errorf("replayed %.3q, and %d of %d bytes remain", got, log.Remaining(), log.SegmentBytes())
	}
	check(t, log.Close())
	for _, name := range segmentNames {
		info, err := os.Stat(filepath.Join(dir, name))
		check(t, err)
		if info.Size() != size/2 {
			t.Errorf("%s has %d bytes, want %d", name, info.Size(), size/2)
		}
	}
}

// The golden file has one line for each sector, in hexadecimal without trailing zeros.
func TestFormat_MatchesGoldenFile(t *testing.T) {
	dir, want := sample(t)
	var dump strings.Builder
	for _, name := range segmentNames {
		for sector := range slices.Chunk(dir.files[name], sectorSize) {
			fmt.Fprintf(&dump, "%s:%s\n", name, hex.EncodeToString(bytes.TrimRight(sector, "\x00")))
		}
	}
	golden.Format(t, "testdata/version1.golden", []byte(dump.String()))
	if _, got, err := reopen(dir); err != nil || !slices.Equal(got, want) {
		t.Errorf("replayed %.9q, %v", got, err)
	}
}

func FuzzOpen(f *testing.F) {
	seed, _ := sample(f)
	f.Add(seed.files[segmentNames[0]], seed.files[segmentNames[1]])
	f.Fuzz(func(t *testing.T, first, second []byte) {
		input := &lossyDirectory{files: map[string][]byte{segmentNames[0]: first, segmentNames[1]: second}}
		fuzz.CheckAllocations(t, len(first)+len(second), 8, func() { _, _, _ = reopen(input.restart()) })
		dir := input.restart()
		log, before, err := reopen(dir)
		if err != nil {
			if !errors.Is(err, ErrDamaged) && !errors.Is(err, version.ErrIncompatible) || dir.changes != 0 {
				t.Fatalf("got %v after %d changes", err, dir.changes)
			}
			return
		}
		if log.Remaining() > 0 {
			check(t, log.Append([]byte("x")))
			before = append(before, "x")
		}
		if _, after, err := reopen(dir); err != nil || !slices.Equal(after, before) {
			t.Fatalf("replayed %q, %v; want %q", after, err, before)
		}
	})
}

func BenchmarkOpen(b *testing.B) {
	dir := b.TempDir()
	log, err := Open(dir, 64<<20, nil, ignore)
	check(b, err)
	batch := make([]byte, 64<<10)
	for range 2 {
		check(b, log.Rotate(batch))
		for log.Remaining() >= len(batch) {
			check(b, log.Append(batch))
		}
	}
	check(b, log.Close())
	for b.Loop() {
		log, err := Open(dir, 64<<20, nil, ignore)
		check(b, err)
		check(b, log.Close())
	}
}

func BenchmarkCreate(b *testing.B) {
	dir := filepath.Join(b.TempDir(), "log")
	for b.Loop() {
		log, err := Open(dir, 64<<20, nil, ignore)
		check(b, err)
		check(b, log.Close())
		check(b, os.RemoveAll(dir))
	}
}

func BenchmarkAppend(b *testing.B) {
	log, err := Open(b.TempDir(), 64<<20, nil, ignore)
	check(b, err)
	batch := make([]byte, 4000)
	for b.Loop() {
		if log.Remaining() >= len(batch) {
			check(b, log.Append(batch))
		} else {
			check(b, log.Rotate(batch))
		}
	}
	check(b, log.Close())
}
