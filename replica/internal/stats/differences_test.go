package stats

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestDifferences(t *testing.T) {
	t.Parallel()
	recorded := topology.Table{
		Format:  topology.TableFormat{Codec: "cbor", Kinds: map[string]string{"value.A": "int32", "value.B": "bool"}},
		Options: topology.TableOptions{TTL: time.Hour},
	}
	if got := Differences(&recorded, recorded); got != nil {
		t.Errorf("the record differs from itself: %q", got)
	}
	got := Differences(&recorded, topology.Table{
		Format:  topology.TableFormat{Codec: "cbor", Kinds: map[string]string{"value.A": "int64"}},
		Options: topology.TableOptions{PrimaryOnly: true, WallClockTTL: true},
	})
	want := []string{
		"TTL is 1h0m0s in the table, but 0s in the program",
		"PrimaryOnly is false in the table, but true in the program",
		"WallClockTTL is false in the table, but true in the program",
		"value.A is int32 in the table, but int64 in the program",
		"the table has value.B, which the program ignores",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
