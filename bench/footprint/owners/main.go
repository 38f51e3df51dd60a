// Command owners is the smallest useful program: it imports only the root package, and looks up the owners of keys.
// "bench footprint" measures it, and what it links is the core, whose budget is in internal/repotest. Keep it as it
// is, so that a change in those figures comes from the library.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os/signal"
	"syscall"

	"github.com/skshohagmiah/clusterkit"
)

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	options.MinCopyTime = -1 // The hook below starts no goroutine that the node would have to wait for.
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	ck.OnPartitionChange(func(partitionID string, from, to *clusterkit.Node) {
		if from != nil && to.ID == ck.GetMyNodeID() {
			log.Printf("copy %s from %s", partitionID, from.ID) // Copy the data before you return.
		}
	})
	mux := http.NewServeMux()
	mux.HandleFunc("GET /owner/{key}", func(w http.ResponseWriter, r *http.Request) {
		partition, err := ck.GetPartition(r.PathValue("key"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		//#nosec G705 -- the ID of a partition has no part of the request
		fmt.Fprintf(w, "%s; this node owns it: %t\n", partition.ID, ck.IsPrimary(partition))
	})
	ck.Mount(mux) // The handler shares HTTP_ADDR with the cluster's own API.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := ck.Run(ctx, nil); err != nil {
		log.Fatal(err)
	}
}
