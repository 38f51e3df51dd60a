package scenario

import (
	"fmt"
	"maps"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
)

// firstLetter is the partition of a key in these tests.
func firstLetter(key string) string { return key[:1] }

func TestLoss_AllowsOnlyReportedLosses(t *testing.T) {
	var doc api.Document
	doc.Cluster.PartitionMap.Partitions = map[string]api.PartitionDocument{
		"a": {PrimaryNode: "survivor"}, "b": {PrimaryNode: "victim"},
	}
	for name, c := range map[string]struct {
		missing   string
		failovers map[string]int
		allowed   bool
	}{
		"earlier loss":                  {"a-lost", map[string]int{"a": 1}, true},
		"new failover":                  {"a-new", map[string]int{"a": 2}, true},
		"only an earlier failover":      {"a-new", map[string]int{"a": 1}, false},
		"failover of another partition": {"a-new", map[string]int{"a": 1, "c": 1}, false},
		"replicated write":              {"a-old", map[string]int{"a": 2}, false},
		"lossless failover":             {"b-new", map[string]int{"a": 1, "b": 1}, false},
		"second failover":               {"b-new", map[string]int{"a": 1, "b": 2}, true},
	} {
		checker := newLossChecker()
		checker.compare([]string{"a-old", "a-lost"}, []string{"a-lost"}, map[string]int{"a": 1}, firstLetter)
		checker.expectLosslessFailover(&doc, "victim")

		written := []string{"a-old", "a-lost", "a-new", "b-new"}
		err := checker.compare(written, []string{c.missing}, c.failovers, firstLetter).err()
		if (err == nil) != c.allowed {
			t.Errorf("%s: got error %v, want allowed = %v", name, err, c.allowed)
		}
	}
}

func TestLoss_LimitsWritesPerFailover(t *testing.T) {
	written := make([]string, maxLostWrites+1)
	for i := range written {
		written[i] = fmt.Sprint("a", i)
	}
	for missing, allowed := range map[int]bool{maxLostWrites: true, maxLostWrites + 1: false} {
		err := newLossChecker().compare(written, written[:missing], map[string]int{"a": 1}, firstLetter).err()
		if (err == nil) != allowed {
			t.Errorf("%d missing: got error %v, want allowed = %v", missing, err, allowed)
		}
	}
}

func TestCountFailovers_IgnoresOtherEvents(t *testing.T) {
	counts := make(map[string]int)
	err := countFailovers(counts, `
level=WARN msg="writes may be lost" event=failover partition=partition-1 epoch=2
level=WARN msg="writes may be lost" event=empty partition=partition-1 epoch=2
level=WARN msg="something else" event=failover partition=partition-2`)
	if err != nil || !maps.Equal(counts, map[string]int{"partition-1": 1}) {
		t.Errorf("got %v and error %v, want one failover of partition-1", counts, err)
	}
	if countFailovers(counts, `msg="writes may be lost" event=failover epoch=2`) == nil {
		t.Error("an event without a partition was accepted")
	}
}
