package tablebackup

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

var ledger = topology.Table{Name: "ledger", Created: 7, Options: topology.TableOptions{StateMachine: true}}

// piece returns one byte of the archive of a partition.
func piece(id uint64, partition, count int, offset uint64, isLast bool) Part {
	snapshot := Snapshot{ID: id, Partition: partition, Count: count, Machine: MachineOf(&ledger)}
	return Part{Snapshot: snapshot, Archive: []byte{1}, Offset: offset, Last: isLast}
}

func chunkOfLedger(parts ...Part) *Chunk {
	return &Chunk{Format: Version, Catalog: &Catalog{Tables: []topology.Table{ledger}, Hash: "h"}, Parts: parts}
}

func TestChunk_MatchesTheGoldenFileOfAMachine(t *testing.T) {
	golden.JSON(t, "testdata/v4-machine.json", *chunkOfLedger(piece(1, 2, 4, 9, true)))
}

func TestSummary_NeedsEachPartitionOfAMachineOnce(t *testing.T) {
	whole := func(id uint64, partition, count int) Part { return piece(id, partition, count, 0, true) }
	predecessor := whole(9, 0, 1)
	predecessor.Snapshot.Machine.Created--
	for name, test := range map[string]struct {
		parts []Part
		// pieces is the number that a restore writes, or 0 for a refusal.
		pieces int64
	}{
		"two pieces":         {[]Part{piece(1, 0, 1, 0, false), piece(1, 0, 1, 1, true)}, 2},
		"repeated":           {[]Part{piece(1, 0, 1, 0, false), whole(2, 0, 1)}, 1},
		"split":              {[]Part{whole(1, 0, 2), whole(2, 3, 4), whole(3, 1, 4)}, 3},
		"created again":      {[]Part{predecessor, whole(1, 0, 1)}, 1},
		"no snapshot":        {},
		"only a predecessor": {parts: []Part{predecessor}},
		"missing partition":  {parts: []Part{whole(1, 0, 2), whole(2, 3, 4)}},
		"overlap":            {parts: []Part{whole(1, 0, 2), whole(2, 1, 2), whole(3, 3, 4)}},
		"unfinished":         {parts: []Part{piece(1, 0, 1, 0, false)}},
		"gap":                {parts: []Part{piece(1, 0, 1, 0, false), piece(1, 0, 1, 2, true)}},
		"no partitions":      {parts: []Part{whole(1, 0, 0)}},
	} {
		summary, chunk := NewSummary(), chunkOfLedger(test.parts...)
		addErr := summary.Add(chunk)
		plan, err := summary.Plan(Options{Tables: []string{"ledger"}, As: "copy"})
		if err = cmp.Or(addErr, err); (err != nil) != (test.pieces == 0) {
			t.Errorf("%s: got the error %v", name, err)
		}
		if err != nil {
			continue
		}
		request, pieces, err := plan.Convert(chunk)
		if err != nil || pieces != test.pieces || plan.Tables[0].Bytes != pieces ||
			request.Parts[1].Snapshot.Machine.Name != "copy" {
			t.Errorf("%s: got %+v, %v for %+v; want %d pieces", name, request, err, plan.Tables, test.pieces)
		}
	}
}

// commandsOf returns a part with one command of a size for each index.
func commandsOf(snapshot Snapshot, size int, indexes ...uint64) Part {
	part := Part{Snapshot: snapshot}
	for _, index := range indexes {
		part.Commands = AppendCommand(part.Commands, index, make([]byte, size))
	}
	return part
}

func TestSummary_AcceptsOnlyCommandsThatContinueASnapshot(t *testing.T) {
	first := piece(1, 0, 2, 0, true)
	first.Snapshot.Index = 700
	s := first.Snapshot
	secondStart, secondEnd := piece(2, 1, 2, 0, false), piece(2, 1, 2, 1, true)
	otherPartition := s
	otherPartition.Partition = 1
	mixed, truncated := commandsOf(s, 5, 701), commandsOf(s, 5, 701)
	mixed.Archive = []byte{1}
	truncated.Commands = truncated.Commands[:4]
	for name, test := range map[string]struct {
		// parts come between the two pieces of the second snapshot.
		parts           []Part
		commands, bytes int64
		refusal         string
	}{
		"two parts":       {parts: []Part{commandsOf(s, 5, 701, 705), commandsOf(s, 5, 706)}, commands: 3, bytes: 15},
		"one large":       {parts: []Part{commandsOf(s, 1<<20, 701)}, commands: 1, bytes: 1 << 20},
		"two large":       {parts: []Part{commandsOf(s, MaxCommandBytes/2, 701, 702)}, refusal: "the limit is"},
		"in the snapshot": {parts: []Part{commandsOf(s, 5, 700)}, refusal: "does not follow command 700"},
		"repeated":        {parts: []Part{commandsOf(s, 5, 701), commandsOf(s, 5, 701)}, refusal: "does not follow"},
		"descending":      {parts: []Part{commandsOf(s, 5, 703, 702)}, refusal: "does not follow command 703"},
		"incomplete":      {parts: []Part{commandsOf(secondStart.Snapshot, 5, 701)}, refusal: "no complete snapshot"},
		"other partition": {parts: []Part{commandsOf(otherPartition, 5, 701)}, refusal: "no complete snapshot"},
		"with an archive": {parts: []Part{mixed}, refusal: "other data"},
		"truncated":       {parts: []Part{truncated}, refusal: "malformed"},
	} {
		summary := NewSummary()
		chunk := chunkOfLedger(slices.Concat([]Part{first, secondStart}, test.parts, []Part{secondEnd})...)
		if err := summary.Add(chunk); test.refusal != "" || err != nil {
			if err == nil || test.refusal == "" || !strings.Contains(err.Error(), test.refusal) {
				t.Errorf("%s: got %v, want %q", name, err, test.refusal)
			}
			continue
		}
		plan, err := summary.Plan(Options{Tables: []string{"ledger"}, As: "copy"})
		if err != nil || plan.Tables[0].Commands != test.commands || plan.Tables[0].Bytes != 3+test.bytes {
			t.Fatalf("%s: got %+v, %v", name, plan, err)
		}
		request, items, err := plan.Convert(&Chunk{Parts: test.parts[:1]})
		if err != nil || items != 1 || request.Parts[1].Snapshot.Machine.Name != "copy" ||
			!bytes.Equal(request.Parts[1].Commands, test.parts[0].Commands) {
			t.Errorf("%s: the request has %d items, %v", name, items, err)
		}
	}
}
