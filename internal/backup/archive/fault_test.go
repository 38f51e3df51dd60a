package archive

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// sampleFileWithFaults returns a closed file with the fields that version 2 has added to a state, a round and a span.
func sampleFileWithFaults() []byte {
	rounds := slices.Insert(sampleRounds()[:3], 2, Round{Lost: []int{0}, Tables: []tableEvent{
		{Cause: "a store"}, {Name: "a", Cause: "a drop", IsDrop: true}, {Name: "b", Cause: "a restore"},
	}})
	rounds[2].Start, rounds[2].End = rounds[1].End, rounds[1].End.Add(time.Second)
	rounds[3].Uncertain.Partitions, rounds[3].Tables, rounds[3].Lost = []int{0}, rounds[2].Tables, rounds[2].Lost
	h := header{label: label{Name: sampleName, Previous: "a.changes", Archive: "a.changes", ClusterID: modelCluster}}
	for i := range rounds[:3] {
		h.State.apply(&rounds[i])
	}
	h.State.Omitted = rounds[1].Start.Add(-time.Second)
	content, described := appendFrame(encodeStart(&h), record{Round: &rounds[3]}), h.summary()
	described.addRound(&h.State, &rounds[3])
	return append(content, encodeEnd(&described)...)
}

func TestFile_OfVersion2IsReadAsWritten(t *testing.T) {
	t.Parallel()
	const path = "testdata/v2.changes"
	if _, err := os.Stat(path); err != nil {
		golden.Format(t, path, sampleFileWithFaults())
	}
	stored, err := os.ReadFile(path)
	must(t, err)
	dir := t.TempDir()
	read := func(content []byte) (meaning []byte) {
		saveSample(t, dir, "", content)
		result, err := replayFile(dir, sampleName, nil)
		must(t, err)
		described, err := readSummary(dir, sampleName)
		must(t, err)
		return fmt.Appendf(nil, "%+v %+v %+v", described.Spans, result.summary.Spans, result.state)
	}
	if got, want := read(stored), read(sampleFileWithFaults()); !bytes.Equal(got, want) {
		t.Errorf("%s means %s to this build, want %s: a released format must not change", path, got, want)
	}
}
