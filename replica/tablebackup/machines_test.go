package tablebackup

import (
	"cmp"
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
