package clusterkit_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// The program is told to stop in the middle of a request. The request still gets its response.
func ExampleClusterKit_Run() {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	network := simnet.New(1).Host("127.0.0.1") // The example needs no ports. A real program does not set Network.
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: dir,
		Network: network, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	greet := func(w http.ResponseWriter, _ *http.Request) {
		stop()                             // This has the same effect as a signal.
		time.Sleep(100 * time.Millisecond) // The request is still working while the node stops.
		fmt.Fprint(w, "hello from ", ck.GetMyNodeID())
	}
	server := &http.Server{Addr: "127.0.0.1:9080", Handler: http.HandlerFunc(greet), ReadHeaderTimeout: 5 * time.Second}

	response := make(chan string)
	go func() { // the client
		if err := ck.WaitReady(ctx); err != nil {
			log.Fatal(err)
		}
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return network.DialContext(ctx, addr) }
		client := &http.Client{Transport: &http.Transport{DialContext: dial}}
		r, err := client.Get("http://127.0.0.1:9080")
		if err != nil {
			log.Fatal(err)
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		response <- string(body)
	}()

	fmt.Println("stopped:", ck.Run(ctx, server))
	fmt.Println(<-response)
	// Output:
	// stopped: <nil>
	// hello from node-1
}
