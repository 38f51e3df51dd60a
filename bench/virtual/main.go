// Command virtual runs a large cluster in one process and in virtual time, and saves what each event costs.
// "bench scale -virtual" starts it once for each size. For "bench store", it times a rolling restart instead.
//
// Virtual time stands still while any node computes. A thousand nodes can therefore share one core without missing a
// timeout. A duration then shows only the waits of the protocols, so the report also has CPU times and bytes.
//
// The CPU times leave out the kernel's network stack, TLS, garbage collection and waits for the disk. Virtual time also
// cannot show a busy leader that renews leases too late.
//
// It is a program of its own because testing/synctest needs a test, and testing.Main ends the process.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func main() {
	var r run
	flag.IntVar(&r.nodes, "nodes", 100, "size of the cluster")
	flag.IntVar(&r.partitions, "partitions", 256, "number of partitions")
	flag.IntVar(&r.kills, "kills", 2, "nodes to kill: the leader and a follower in turn")
	flag.DurationVar(&r.idle, "idle", 0, "length of the idle measurement; 0 skips it")
	dir := flag.String("dir", ".", "directory for report.json, and for a CPU profile of each event")
	rolled := flag.String("roll", "", "only time a rolling restart of this system: store or store-by-hand")
	flag.Parse()

	runtime.GOMAXPROCS(1) // Further threads would add their search for work to the CPU times.
	r.report, r.profiler = report.New("virtual"), newProfiler(*dir)
	measureAll := r.measureEvents
	if *rolled != "" {
		measureAll = func(t *testing.T) error { return measureRollingRestart(t, *rolled, r.report) }
	}
	measure := func(t *testing.T) {
		err := measureAll(t)
		if err == nil {
			err = r.report.Save(filepath.Join(*dir, "report.json"))
		}
		// Skip the test's cleanup, in which the nodes would react to each other's end.
		if err != nil {
			_, _ = fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	matchAll := func(_, _ string) (bool, error) { return true, nil }
	//nolint:forbidigo // the harness may not import package bubble, and this program already has one thread
	test := testing.InternalTest{Name: "virtual", F: func(t *testing.T) { synctest.Test(t, measure) }}
	testing.Main(matchAll, []testing.InternalTest{test}, nil, nil)
}
