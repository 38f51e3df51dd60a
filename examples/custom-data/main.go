// Command custom-data keeps feature flags, number sequences and a service registry in a
// cluster's replicated metadata and node records. It needs no database. See README.md.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/custom-data/flags"
	"github.com/skshohagmiah/clusterkit/examples/internal/launch"
)

func main() { os.Exit(launch.Main("custom-data", open, prepare)) }

// apiService is the service name under which a node registers its own API.
const apiService = "flags"

// app is the application on one node.
type app struct {
	cluster   *clusterkit.ClusterKit
	flags     *flags.Flags
	sequences *sequences
	logger    *slog.Logger
}

// prepare registers this node's API and the services listed in SERVICES.
func prepare(env *launch.Env, _ *slog.Logger) error {
	s, err := parseServices(env.Get("SERVICES"))
	if err != nil {
		return err
	}
	s[apiService] = env.KVAdvertise
	env.Options.Services = s
	return nil
}

// parseServices parses a comma-separated list of name=host:port.
func parseServices(text string) (map[string]string, error) {
	s := map[string]string{}
	for entry := range strings.SplitSeq(text, ",") {
		entry = strings.TrimSpace(entry)
		if entry == "" {
			continue
		}
		name, addr, _ := strings.Cut(entry, "=")
		if _, _, err := net.SplitHostPort(addr); err != nil || !flags.ValidName(name) {
			return nil, fmt.Errorf("SERVICES %q: use name=host:port, separated by commas, "+
				"for example billing=10.0.0.5:9090", entry)
		}
		if name == apiService {
			return nil, fmt.Errorf("SERVICES %q: the name %s is reserved for this node's own API", entry, name)
		}
		s[name] = addr
	}
	return s, nil
}

func open(ck *clusterkit.ClusterKit, _ launch.Env, logger *slog.Logger) (launch.App, error) {
	// A partition move has no data to copy, because every node has all of the metadata.
	ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
	return &app{cluster: ck, flags: flags.New(ck), sequences: newSequences(ck), logger: logger}, nil
}

// Close implements launch.App. It does nothing, because ClusterKit stores the data.
func (a *app) Close() error { return nil }

// Handler implements launch.App.
func (a *app) Handler() http.Handler {
	m := http.NewServeMux()
	m.HandleFunc("GET /flags", a.listFlags)
	m.HandleFunc("GET /flags/{name}", a.getFlag)
	m.HandleFunc("PUT /flags/{name}", a.putFlag)
	m.HandleFunc("DELETE /flags/{name}", a.deleteFlag)
	m.HandleFunc("GET /flags/{name}/on", a.evaluateFlag)
	m.HandleFunc("POST /sequences/{name}", a.allocateNumbers)
	m.HandleFunc("GET /services", a.listServices)
	m.HandleFunc("GET /services/{name}", a.getService)
	m.HandleFunc("GET /watch", a.watch)
	m.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		writeError(w, http.StatusNotFound, "not_found", "use GET /flags, GET|PUT|DELETE /flags/{name}, "+
			"GET /flags/{name}/on?user=, "+
			"POST /sequences/{name}?count=, GET /services, GET /services/{name} or GET /watch?from=")
	})
	return requireGrant(m)
}

// requireGrant applies a client's role, as if all data of the application were the table "custom-data".
func requireGrant(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		write := r.Method != http.MethodGet && r.Method != http.MethodHead
		if err := clusterkit.CheckAccess(r.Context(), "custom-data", "", write); err != nil {
			writeError(w, http.StatusForbidden, "denied", err.Error())
			return
		}
		next.ServeHTTP(w, r)
	})
}
