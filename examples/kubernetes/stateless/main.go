// Command stateless is a template for a service without data on Kubernetes. It serves all requests for a key on the
// same pod. Copy it and ../Dockerfile into a new module, and deploy it with deploy/kubernetes/deployment.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		return err
	}
	options.Storage = clusterkit.StorageNone
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}

	keyOf := func(r *http.Request) string { return r.PathValue("key") }
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintln(w, ck.GetMyNodeID(), "owns this key")
	})
	mux := http.NewServeMux()
	mux.Handle("/{key}", workload.Route(ck, "keys", keyOf, handler))
	server := &http.Server{Addr: ":9080", Handler: mux, ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return ck.Run(ctx, server)
}
