package archive

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const sampleName = "20270104T140000Z-00000000.changes"

// sampleRounds returns a history with every field of a round.
func sampleRounds() []Round {
	var packer tablebackup.LogPacker
	packer.Add(8, 3*time.Second, tablebackup.Change{Kind: tablebackup.ChangePut, Revision: 8, Entry: modelRow(0, 1)})
	at := func(second int) time.Time { return modelStart.Add(time.Duration(second)*time.Second + 1) }
	rounds := []Round{
		{
			Interruption: "the archive begins", Partitions: 1, Store: "a store",
			Catalog: &Catalog{Tables: []topology.Table{{Name: modelTable}}, Hash: "xxhash", EmptyMachine: []byte{1}},
			Pages:   []tablebackup.Page{{Through: tablebackup.Position{Epoch: 1, Index: 6}, Gap: "no position"}},
		},
		{Exported: &Source{File: "full.backup.gz", SHA256: "00", After: 1, Began: at(0), IsIncomplete: true}},
		{
			Pages: []tablebackup.Page{{
				Through: tablebackup.Position{Epoch: 2, Index: 8}, Clock: 4 * time.Second, Age: time.Millisecond,
				StartsEpoch: true, Entries: packer.Bytes(),
			}},
			Uncertain: &Gap{Period: Period{From: at(13), To: at(17)}, Cause: "an outage"},
		},
		{ClockStep: time.Second},
	}
	for i := range rounds {
		r := &rounds[i]
		r.Start, r.End, r.Version, r.Revision, r.IsComplete = at(10*i), at(10*i+1), 7, 9, true
	}
	return rounds
}

// sampleFile returns a closed file whose header has the state after the first two of sampleRounds.
func sampleFile() []byte {
	rounds := sampleRounds()
	h := header{label: label{Name: sampleName, Previous: "a.changes", Archive: "a.changes", ClusterID: modelCluster}}
	for i := range rounds[:2] {
		h.State.apply(&rounds[i])
	}
	content, described := encodeStart(&h), h.summary()
	for _, round := range rounds[2:] {
		content = appendFrame(content, record{Round: &round})
		described.addRound(&h.State, &round)
	}
	return append(content, encodeEnd(&described)...)
}

func saveSample(t *testing.T, dir, suffix string, content []byte) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(dir, sampleName+suffix), content, 0o600))
}

// The test compares what a stored file means, because another version of S2 may compress it differently.
func TestFile_OfVersion1IsReadAsWritten(t *testing.T) {
	t.Parallel()
	const path = "testdata/v1.changes"
	if _, err := os.Stat(path); err != nil {
		golden.Format(t, path, sampleFile())
	}
	stored, err := os.ReadFile(path)
	must(t, err)
	dir := t.TempDir()
	read := func(content []byte) (records []byte) {
		saveSample(t, dir, "", content)
		result, err := replayFile(dir, sampleName, func(before *State, round *Round) error {
			records = appendFrame(appendFrame(records, record{Header: &header{State: *before}}), record{Round: round})
			return nil
		})
		must(t, err)
		described, err := readSummary(dir, sampleName)
		must(t, err)
		if !bytes.Equal(encodeEnd(&described), encodeEnd(&result.summary)) {
			t.Errorf("the file has the summary %+v, and its rounds give %+v", described, result.summary)
		}
		return append(records, encodeEnd(&described)...)
	}
	if !bytes.Equal(read(stored), read(sampleFile())) {
		t.Errorf("%s means something else to this build: a released format must not change, so add a new version", path)
	}
}

func TestFile_OfAnotherVersionIsRefusedUnchanged(t *testing.T) {
	t.Parallel()
	dir, newer := t.TempDir(), bytes.Replace(sampleFile(), []byte("archive 2\n"), []byte("archive 3\n"), 1)
	saveSample(t, dir, openSuffix, newer)
	_, readErr := Open(dir)
	_, writeErr := OpenWriter(dir, func() (string, error) { return modelCluster, nil })
	if !errors.Is(readErr, version.ErrIncompatible) || !errors.Is(writeErr, version.ErrIncompatible) {
		t.Errorf("got the errors %v and %v, want ErrIncompatible", readErr, writeErr)
	}
	if content, err := os.ReadFile(filepath.Join(dir, sampleName+openSuffix)); !bytes.Equal(content, newer) {
		t.Errorf("the file has changed: %v", err)
	}
}

func TestFile_ShowsEveryChangedByteAndEveryCut(t *testing.T) {
	t.Parallel()
	dir, content := t.TempDir(), sampleFile()
	isRefused := func(content []byte) bool {
		saveSample(t, dir, "", content)
		_, replayErr := replayFile(dir, sampleName, nil)
		_, summaryErr := readSummary(dir, sampleName)
		return replayErr != nil || summaryErr != nil
	}
	if isRefused(content) {
		t.Fatal("the intact file is refused")
	}
	for i := range content {
		changed := bytes.Clone(content)
		changed[i] ^= 4
		if !isRefused(changed) || !isRefused(content[:i]) {
			t.Errorf("a change or a cut at byte %d of %d goes unnoticed", i, len(content))
		}
	}
}

func TestFile_ThatIsOpenShowsDamageBeforeItsLastRound(t *testing.T) {
	t.Parallel()
	dir, content := t.TempDir(), sampleFile()
	lastRound := bytes.Index(content, appendFrame(nil, record{Round: &sampleRounds()[3]}))
	content[lastRound-1] ^= 4
	saveSample(t, dir, openSuffix, content)
	index, err := Open(dir)
	must(t, err)
	if damage, err := index.Verify(t.Context(), func(string) {}); len(damage) != 1 || err != nil {
		t.Errorf("got the damage %v and the error %v, want the file", damage, err)
	}
}

// A crash can end an open file anywhere.
func TestWriter_ContinuesAnOpenFileThatEndsAnywhere(t *testing.T) {
	t.Parallel()
	dir, content := t.TempDir(), sampleFile()
	var rounds uint64
	for end := range len(content) + 1 {
		saveSample(t, dir, openSuffix, content[:end])
		w, err := OpenWriter(dir, func() (string, error) { return modelCluster, nil })
		must(t, err)
		if w.State().Rounds < rounds {
			t.Fatalf("%d bytes have %d rounds, and fewer bytes had %d", end, w.State().Rounds, rounds)
		}
		rounds = w.State().Rounds
		must(t, w.Close())
		if rounds > 0 {
			_, err = replayFile(dir, sampleName, nil)
			must(t, errors.Join(err, os.Remove(filepath.Join(dir, sampleName))))
		}
	}
	if want := uint64(len(sampleRounds())); rounds != want {
		t.Errorf("the whole file has %d rounds, want %d", rounds, want)
	}
}
