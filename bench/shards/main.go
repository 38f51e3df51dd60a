// Command shards is the node program of "bench shards". It is a metrics ingester that sums samples by series in memory,
// and exists in two versions, which its argument selects. "functions" uses the functions and states of package
// workload, and "routes" does the same by hand. Both serve these requests on KV_ADDR:
//
//	POST /push   adds a batch, which has a line "series value" for each sample
//	GET /total   returns the sum of all samples in the cluster
//
// The harness itself must compile against earlier releases, which lack functions, so this is a separate program.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

func main() {
	versions := map[string]func(*clusterkit.ClusterKit, *http.ServeMux) error{
		"functions": declareFunctions,
		"routes":    declareRoutes,
	}
	if len(os.Args) != 2 || versions[os.Args[1]] == nil {
		log.Fatal("usage: shards functions|routes")
	}
	if err := run(versions[os.Args[1]]); err != nil {
		log.Fatal(err)
	}
}

func run(declare func(*clusterkit.ClusterKit, *http.ServeMux) error) error {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		return err
	}
	options.Storage = clusterkit.StorageVolatile
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	if err := declare(ck, mux); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return ck.Run(ctx, &http.Server{Addr: os.Getenv("KV_ADDR"), Handler: mux, ReadHeaderTimeout: time.Minute})
}

// respond turns a function into a handler that writes its result as JSON, or its error with status 500.
func respond[T any](f func(*http.Request) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		result, err := f(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(result) // The client notices a broken response.
	}
}
