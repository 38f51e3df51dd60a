package workload_test

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/workload"
)

// newExampleNode returns the first node of a cluster, and a function that stops it. The node uses
// an in-memory network, so that the examples need no ports. A real program does not set Network.
func newExampleNode() (*clusterkit.ClusterKit, func()) {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: dir,
		Network: simnet.New(1).Host("127.0.0.1"), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	return ck, func() {
		if err := ck.Stop(); err != nil {
			log.Fatal(err)
		}
		_ = os.RemoveAll(dir)
	}
}

func ExampleNewState() {
	type Sample struct {
		Series string
		Value  int64
	}
	type Sums map[string]int64

	ck, stop := newExampleNode()
	defer stop()
	sums := workload.NewState(ck, "sums", workload.StateOptions[Sums]{
		New:  func() Sums { return Sums{} },
		Save: func(s Sums, w io.Writer) error { return gob.NewEncoder(w).Encode(s) },
		Load: func(r io.Reader) (s Sums, err error) {
			err = gob.NewDecoder(r).Decode(&s)
			return s, err
		},
	})
	add := workload.NewFunc(ck, "add", func(s Sample) string { return s.Series },
		func(ctx context.Context, _ clusterkit.FencingToken, s Sample) (sum int64, err error) {
			err = sums.Update(ctx, func(all Sums) error {
				all[s.Series] += s.Value
				sum = all[s.Series]
				return nil
			})
			return sum, err
		})
	countSeries := workload.NewQuery(ck, "count",
		func(ctx context.Context, _ clusterkit.FencingToken, _ struct{}) (count int, err error) {
			err = sums.View(ctx, func(all Sums) error {
				count = len(all)
				return nil
			})
			return count, err
		})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}

	ctx := context.Background()
	for _, result := range add.CallMany(ctx, []Sample{{"cpu", 2}, {"disk", 7}, {"cpu", 3}}) {
		fmt.Println(result.Value, result.Err)
	}
	counts, err := countSeries.AskAll(ctx, struct{}{})
	total := 0
	for _, count := range counts {
		total += count
	}
	fmt.Println(total, "series in", len(counts), "partitions", err)
	// Output:
	// 2 <nil>
	// 7 <nil>
	// 5 <nil>
	// 2 series in 16 partitions <nil>
}

func ExampleRoute() {
	ck, stop := newExampleNode()
	defer stop()
	roomOf := func(r *http.Request) string { return r.PathValue("room") }
	describe := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, ck.GetMyNodeID(), "owns the room", roomOf(r))
	}
	mux := http.NewServeMux()
	mux.Handle("GET /rooms/{room}", workload.Route(ck, "rooms", roomOf, http.HandlerFunc(describe)))
	ck.Mount(mux) // Or pass mux to your own server.
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	response := httptest.NewRecorder()
	mux.ServeHTTP(response, httptest.NewRequest("GET", "/rooms/lobby", nil))
	fmt.Print(response.Body)
	// Output: node-1 owns the room lobby
}

func ExampleSingleton() {
	ck, stop := newExampleNode()
	defer stop()
	started := make(chan struct{})
	workload.Singleton(ck, "billing", func(ctx context.Context, _ clusterkit.FencingToken) error {
		select {
		case started <- struct{}{}:
		case <-ctx.Done():
		}
		<-ctx.Done() // A real job works until its context is canceled.
		return nil
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	<-started
	fmt.Println("billing runs on", ck.GetMyNodeID())
	// Output: billing runs on node-1
}

func ExampleRunOnPrimary() {
	ck, stop := newExampleNode()
	defer stop()
	indexed := make(chan int)
	workload.RunOnPrimary(ck, "indexer", func(ctx context.Context, partition int, _ clusterkit.FencingToken) error {
		select {
		case indexed <- partition:
			return nil // The job runs again when the partition gets a new primary.
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	done := map[int]bool{<-indexed: true}
	for len(done) < len(ck.Snapshot().Partitions) {
		done[<-indexed] = true
	}
	fmt.Println("indexed", len(done), "partitions")
	// Output: indexed 16 partitions
}
