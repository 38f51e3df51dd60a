package scenario

import (
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func TestShards_ReportsEachTarget(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shards.json")
	output, err := runStoreCommand(t, "shards -rounds 1 -duration 1s -moves 2 -kilobytes 1,2000 -o "+file)
	if err != nil {
		t.Fatalf("%v:\n%s", err, output)
	}
	run, err := report.Load(file)
	must(t, err)
	for _, metric := range []string{
		shardsBatchMetric + ", advantage over routes", shardsCallMetric + ", advantage over routes",
		"shards: 1 kB" + shardsBeyondMetric, "shards: 2 MB" + shardsBeyondMetric,
	} {
		if s := run.Find(withFunctions, metric); s == nil || s.Target == nil || s.Median() <= 0 {
			t.Errorf("want a positive figure with a target for %q:\n%s", metric, output)
		}
	}
}
