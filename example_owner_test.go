package clusterkit_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

func ExampleClusterKit_Route() {
	ck, stop := newExampleNode()
	defer stop()
	roomOf := func(r *http.Request) string { return r.PathValue("room") }
	describe := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, ck.GetMyNodeID(), "owns the room", roomOf(r))
	}
	mux := http.NewServeMux()
	mux.Handle("GET /rooms/{room}", ck.Route("rooms", roomOf, http.HandlerFunc(describe)))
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

func ExampleWithGracePeriod() {
	ck, stop := newExampleNode()
	defer stop()
	userOf := func(r *http.Request) string { return r.URL.Query().Get("user") }
	waiting := make(chan struct{})
	poll := ck.Route("polls", userOf, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(waiting)
		<-r.Context().Done() // A real long poll also waits for a message.
	}), clusterkit.WithGracePeriod(100*time.Millisecond))
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	go poll.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/?user=ada", nil))
	<-waiting
	// Without the option, Shutdown would wait for the poll.
	fmt.Println("stopped:", ck.Shutdown(context.Background()))
	// Output: stopped: <nil>
}

func ExampleClusterKit_Singleton() {
	ck, stop := newExampleNode()
	defer stop()
	started := make(chan struct{})
	ck.Singleton("billing", func(ctx context.Context, _ clusterkit.FencingToken) error {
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

func ExampleClusterKit_RunOnPrimary() {
	ck, stop := newExampleNode()
	defer stop()
	indexed := make(chan int)
	ck.RunOnPrimary("indexer", func(ctx context.Context, partition int, _ clusterkit.FencingToken) error {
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
