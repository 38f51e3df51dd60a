// Command table is the smallest useful program with package replica: it keeps strings in one table.
// "bench footprint" measures it. Keep it as it is, so that a change in those figures comes from the library.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os/signal"
	"syscall"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	values := replica.New[string](ck, "values", replica.Options{})
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /values/{key}", func(w http.ResponseWriter, r *http.Request) {
		if err := values.Set(r.Context(), r.PathValue("key"), r.URL.Query().Get("value")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /values/{key}", func(w http.ResponseWriter, r *http.Request) {
		value, err := values.Get(r.Context(), r.PathValue("key"))
		switch {
		case errors.Is(err, replica.ErrNotFound):
			http.NotFound(w, r)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			w.Header().Set("Content-Type", "text/plain")
			_, _ = fmt.Fprintln(w, value) //#nosec G705 -- the response is not HTML
		}
	})
	ck.Mount(mux)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := ck.Run(ctx, nil); err != nil {
		log.Fatal(err)
	}
}
