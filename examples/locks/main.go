// Command locks is a replicated lock service. Each lock has a time to live (TTL),
// so the lock of a crashed owner becomes free again.
//
//	go build
//	./locks -id node-1 -http 127.0.0.1:8080 -locks 127.0.0.1:9080 &
//	./locks -id node-2 -http 127.0.0.1:8081 -locks 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -X POST 'localhost:9080/locks/report?owner=ann&ttl=30s' # waits for the lock, prints a token
//	curl -X DELETE 'localhost:9081/locks/report?owner=ann'       # any node can release it
//
// An owner renews a lock by acquiring it again before it expires. Each new owner gets a
// higher fencing token. Send the token with every operation that the lock protects, and
// make the receiver reject tokens lower than the highest it has seen.
package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/serve"
	"github.com/skshohagmiah/clusterkit/replica"
)

var errHeld = errors.New("another owner holds the lock")

// lock is the state of one named lock. A free lock has no key.
type lock struct {
	Owner string
	Token uint64 // fencing token
}

func main() { serve.Main("locks", newHandler) }

// newHandler declares the lock table. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	locks := replica.New[lock](ck, "locks", replica.Options{})
	mux := http.NewServeMux()
	mux.HandleFunc("POST /locks/{name}", func(w http.ResponseWriter, r *http.Request) {
		owner := r.FormValue("owner")
		ttl, err := time.ParseDuration(r.FormValue("ttl"))
		if err != nil || ttl <= 0 || owner == "" {
			http.Error(w, "missing owner or invalid ttl: use owner=ann&ttl=30s", http.StatusBadRequest)
			return
		}
		token, err := acquire(r.Context(), locks, r.PathValue("name"), owner, ttl)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, token) //#nosec G705 -- the token is a number
	})
	mux.HandleFunc("DELETE /locks/{name}", func(w http.ResponseWriter, r *http.Request) {
		_, err := locks.Update(r.Context(), r.PathValue("name"), func(l *lock, state *replica.KeyState) error {
			if state.Exists() && l.Owner != r.FormValue("owner") {
				return errHeld // only the owner releases a lock
			}
			state.Delete()
			return nil
		})
		if err != nil && !errors.Is(err, errHeld) {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}

// acquire blocks until owner holds the lock, and returns the fencing token.
// If owner already holds the lock, acquire renews it.
func acquire(ctx context.Context, locks *replica.Table[lock], name, owner string, ttl time.Duration) (uint64, error) {
	for {
		acquired, err := locks.Update(ctx, name, func(l *lock, state *replica.KeyState) error {
			if !state.Exists() {
				*l = lock{Owner: owner, Token: state.Seq}
			}
			if l.Owner != owner {
				return errHeld
			}
			state.SetTTL(ttl)
			return nil
		})
		if !errors.Is(err, errHeld) {
			return acquired.Token, err
		}
		// A new watch starts with the current state, so it cannot miss a release after the Update.
		for event, err := range locks.Watch(ctx, name) {
			if err != nil {
				return 0, err
			}
			if event.Type == replica.EventDelete || event.Value.Owner == owner {
				break
			}
		}
	}
}
