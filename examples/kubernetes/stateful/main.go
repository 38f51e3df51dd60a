// Command stateful is a template for a service with data on Kubernetes. It serves PUT and GET /{key} from a table, to
// anyone. Copy it and ../Dockerfile into a new module, and deploy it with deploy/kubernetes/statefulset.
package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/statefulset"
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
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	notes := replica.New[string](ck, "notes", replica.Options{})
	server := &http.Server{Addr: ":9080", Handler: newHandler(notes), ReadHeaderTimeout: 5 * time.Second}
	return statefulset.Run(context.Background(), ck, server)
}

func newHandler(notes *replica.Table[string]) http.Handler {
	const maxNoteBytes = 64 << 10
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /{key}", func(w http.ResponseWriter, r *http.Request) {
		note, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxNoteBytes))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if err := notes.Set(r.Context(), r.PathValue("key"), string(note)); err != nil {
			fail(w, err)
		}
	})
	mux.HandleFunc("GET /{key}", func(w http.ResponseWriter, r *http.Request) {
		note, err := notes.Get(r.Context(), r.PathValue("key"))
		if err != nil {
			fail(w, err)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = io.WriteString(w, note) //#nosec G705 -- the response is not HTML
	})
	return mux
}

// fail tells the client whether its request was wrong, or whether it can try again.
func fail(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	switch {
	case errors.Is(err, replica.ErrNotFound):
		status = http.StatusNotFound
	case errors.Is(err, replica.ErrInvalid), errors.Is(err, replica.ErrTooLarge):
		status = http.StatusBadRequest
	}
	http.Error(w, err.Error(), status)
}
