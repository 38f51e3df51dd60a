// Command sqlite is a ledger for many tenants over HTTP. Each partition is a SQLite database, which ClusterKit
// replicates as a state machine. README.md explains it.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/workload"
)

type service struct {
	ledgers *statemachine.Set[*ledger.Ledger, ledger.Change, ledger.Result]
	version *statemachine.Query[struct{}, int]
}

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	handler := newHandler(ck, ledger.LatestVersion)
	server := &http.Server{Addr: addr, Handler: handler, ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newHandler declares the state machine. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit, version int) http.Handler {
	ledgers := statemachine.New(ck, "ledger", ledger.Open,
		statemachine.WithVersion(version), statemachine.WithConcurrentReads())
	s := service{ledgers: ledgers, version: statemachine.NewQuery(ledgers, "version", readVersion)}
	mux := http.NewServeMux()
	// Propose works on any node. Read works only on the tenant's primary, so a route takes the request there.
	mux.HandleFunc("PUT /{tenant}/entries/{id}", s.addEntry)
	mux.HandleFunc("DELETE /{tenant}/entries/{id}", s.deleteEntry)
	accounts := workload.Route(ck, "accounts", tenantOf, http.HandlerFunc(s.account), workload.WithHashTags())
	mux.Handle("GET /{tenant}", accounts)
	return mux
}

func readVersion(_ context.Context, l *ledger.Ledger, _ string, _ struct{}) (int, error) {
	return l.Version(), nil
}

func tenantOf(r *http.Request) string { return r.PathValue("tenant") }

func (s service) addEntry(w http.ResponseWriter, r *http.Request) {
	amount, err := strconv.ParseInt(r.FormValue("amount"), 10, 64)
	if err != nil {
		http.Error(w, "invalid amount: use a whole number of cents, such as amount=-250", http.StatusBadRequest)
		return
	}
	parent := r.FormValue("parent")
	if parent != "" { // Before the upgrade, this field would stop the replicas of an older build.
		if version, err := s.version.Ask(r.Context(), tenantOf(r), struct{}{}); err != nil {
			respondWithError(w, err)
			return
		} else if version < ledger.VersionWithParents {
			http.Error(w, `parents need version 2: run "clusterkit machine upgrade ledger"`, http.StatusNotImplemented)
			return
		}
	}
	s.propose(w, r, ledger.Change{ID: r.PathValue("id"), Amount: amount, Parent: parent})
}

func (s service) deleteEntry(w http.ResponseWriter, r *http.Request) {
	s.propose(w, r, ledger.Change{ID: r.PathValue("id"), Delete: true})
}

// propose replicates a change, and responds with its result. A client that gets no response repeats the request with
// the same Idempotency-Key header. It then receives the first result, and the change takes effect only once.
func (s service) propose(w http.ResponseWriter, r *http.Request, change ledger.Change) {
	if !utf8.ValidString(change.ID) || !utf8.ValidString(change.Parent) {
		http.Error(w, "invalid entry ID: use UTF-8", http.StatusBadRequest)
		return
	}
	var options []statemachine.ProposeOption
	if key := r.Header.Get("Idempotency-Key"); key != "" {
		options = append(options, statemachine.WithIdempotencyKey(key))
	}
	result, err := s.ledgers.Propose(r.Context(), tenantOf(r), change, options...)
	switch {
	case err != nil:
		respondWithError(w, err)
	case result.Outcome == ledger.Accepted:
		respond(w, http.StatusOK, result)
	case result.Outcome == ledger.UnknownEntry:
		respond(w, http.StatusNotFound, result)
	default:
		respond(w, http.StatusConflict, result)
	}
}

// account responds with a tenant's balance and entries, including every change that any node has acknowledged.
func (s service) account(w http.ResponseWriter, r *http.Request) {
	var account ledger.Account
	err := s.ledgers.Read(r.Context(), tenantOf(r), func(l *ledger.Ledger) (err error) {
		account, err = l.Account(r.Context(), tenantOf(r))
		return err
	})
	if err != nil {
		respondWithError(w, err)
		return
	}
	respond(w, http.StatusOK, account)
}

func respond(w http.ResponseWriter, status int, document any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(document) // It fails only if the client has left.
}

func respondWithError(w http.ResponseWriter, err error) {
	switch {
	case errors.Is(err, replica.ErrAlreadyApplied): // Repeating the request would not bring the result back.
		http.Error(w, err.Error(), http.StatusGone)
	case errors.Is(err, replica.ErrKeyReused), errors.Is(err, statemachine.ErrDiscarded):
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
	case errors.Is(err, replica.ErrInvalid), errors.Is(err, replica.ErrTooLarge):
		http.Error(w, err.Error(), http.StatusBadRequest)
	default:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
