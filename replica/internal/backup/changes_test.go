package backup

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

func TestFindInterruption_NamesOnlyWhatNoLogDescribes(t *testing.T) {
	type drops = []topology.DroppedTable
	discarded := topology.DroppedTable{Name: "\x0265.0", Index: 71}
	for name, test := range map[string]struct {
		partitions int
		restoredAt uint64
		lossIndex  uint64
		dropped    drops
		want       string
	}{
		"nothing":           {partitions: 2},
		"split":             {partitions: 4, want: "from 2 to 4"},
		"known restore":     {partitions: 2, restoredAt: 70},
		"restore":           {partitions: 2, restoredAt: 71, want: `replaced table "stock"`},
		"known loss":        {partitions: 2, lossIndex: 70},
		"loss":              {partitions: 2, lossIndex: 71, want: "partition-1 may have lost"},
		"known drop":        {partitions: 2, dropped: drops{{Name: "users", Index: 70}}},
		"drop":              {partitions: 2, dropped: drops{{Name: "users", Index: 71}}, want: `"users" was dropped`},
		"discarded restore": {partitions: 2, dropped: drops{discarded}},
		"forgotten drops": {
			partitions: 2, dropped: slices.Repeat(drops{discarded}, topology.MaxDroppedTables), want: "remembers",
		},
	} {
		cluster := &topology.Topology{
			Partitions: slices.Repeat([]*topology.Partition{{}}, test.partitions), DroppedTables: test.dropped,
			Tables: []*topology.Table{{Name: "stock", RestoredAt: test.restoredAt}},
		}
		cluster.Partitions[1] = &topology.Partition{ID: "partition-1", LossIndex: test.lossIndex}
		known := tablebackup.ChangesRequest{Version: 70, Positions: make([]tablebackup.Position, 2)}
		got := findInterruption(cluster, known)
		if !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
		known.Continues = true
		affectsAll := name == "split" || name == "forgotten drops"
		if got := findInterruption(cluster, known); (got != "") != affectsAll {
			t.Errorf("%s: a reader that continues gets %q", name, got)
		}
	}
}

func TestEncodeChanges_FitsTheLimitAndPrefersTheLargestPage(t *testing.T) {
	var read roundResult
	for partition := range 4096 {
		page := tablebackup.Page{
			Partition: partition, Through: tablebackup.Position{Epoch: math.MaxUint64, Index: math.MaxUint64},
			Clock: math.MaxInt64, Entries: make([]byte, 1000),
		}
		read.pages = append(read.pages, arrivedPage{Page: page, arrived: time.Now().Add(-time.Hour)})
	}
	read.pages[4095].Entries = make([]byte, 4<<20+512<<10)
	encoded, err := encodeChanges(tablebackup.Changes{}, read)
	var got tablebackup.Changes
	if err != nil || json.Unmarshal(encoded, &got) != nil || len(encoded) > maxChangesBytes {
		t.Fatalf("got %d bytes, %v", len(encoded), err)
	}
	last := got.Pages[len(got.Pages)-1]
	if !got.More || len(got.Pages) < 1000 || last.Partition != 4095 || last.Age < time.Hour {
		t.Errorf("got %d pages up to partition %d with the age %v; More is %t",
			len(got.Pages), last.Partition, last.Age, got.More)
	}
}
