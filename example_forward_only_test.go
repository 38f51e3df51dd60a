package clusterkit_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// A web pod forwards requests to a worker. It owns no partitions, and does not vote.
func ExampleOptions_webAndWorker() {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	network := simnet.New(1) // A real program leaves Options.Network unset.
	start := func(options clusterkit.Options, handler http.Handler) (*clusterkit.ClusterKit, http.Handler) {
		options.DataDir = filepath.Join(dir, options.NodeID)
		options.Storage = clusterkit.StorageNone
		options.Network, options.Logger = network.Host("127.0.0.1"), slog.New(slog.DiscardHandler)
		ck, err := clusterkit.NewClusterKit(options)
		if err != nil {
			log.Fatal(err)
		}
		rooms := ck.Route("rooms", func(r *http.Request) string { return r.URL.Path }, handler)
		if err := ck.Start(); err != nil {
			log.Fatal(err)
		}
		if err := ck.WaitReady(context.Background()); err != nil {
			log.Fatal(err)
		}
		return ck, rooms
	}

	worker, _ := start(clusterkit.Options{NodeID: "worker", HTTPAddr: "127.0.0.1:8080", Bootstrap: true},
		http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "the worker serves ", r.URL) }))
	defer worker.Stop()
	web, rooms := start(clusterkit.Options{
		NodeID: "web", HTTPAddr: "127.0.0.1:8081", JoinAddr: "127.0.0.1:8080", ForwardOnly: true, NonVoter: true,
	}, nil) // The web pod needs no handler.
	defer web.Stop()

	response := httptest.NewRecorder()
	rooms.ServeHTTP(response, httptest.NewRequest("GET", "/lobby", nil))
	fmt.Println(response.Body)
	// Output: the worker serves /lobby
}
