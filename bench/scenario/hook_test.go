package scenario

import (
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func TestForm_ReportsTheHookAfterAJoinAndAKill(t *testing.T) {
	file := filepath.Join(t.TempDir(), "form.json")
	const args = "form -system plain -nodes 4 -partitions 20 -joins 1 -kill -heal-after 3s -o "
	if output, err := runStoreCommand(t, args+file, "BENCH_MIN_LEASE=1.5s"); err != nil {
		t.Fatalf("%v:\n%s", err, output)
	}
	run, err := report.Load(file)
	must(t, err)
	for event, earliest := range map[string]float64{"join": 0, "kill": 3} {
		figure := func(metric string) float64 { return run.Find("plain", event+": "+metric).Median() }
		if fired := figure("OnPartitionChange on every node"); fired <= earliest {
			t.Errorf("%s: the hook has fired after %v s, want more than %v", event, fired, earliest)
		}
		// One of five nodes holds a fifth of the replicas.
		if moved, minimum := figure("replicas moved"), figure("replicas that must move"); moved != 20 || minimum != 20 {
			t.Errorf("%s: %v %% have moved, with a minimum of %v %%; want 20 for both", event, moved, minimum)
		}
	}
}
