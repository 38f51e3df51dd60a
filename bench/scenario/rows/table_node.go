package rows

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

// The tables of a node. Each of the first two has another for its copy.
const (
	textTable     = system.TableName
	documentTable = "documents"
	lockTable     = "locks"
	copySuffix    = "-copy"
)

// The paths on the KV port of a node.
const transactionPath, insidePath = "/txn", "/rows"

// System has the tables that the rows use. A program with Command must pass it to command.Main, which runs its nodes.
var System = system.OfTables("table-rows", declare)

func declare(ck *clusterkit.ClusterKit, texts *replica.Table[string]) http.Handler {
	documents := replica.New[Document](ck, documentTable, replica.Options{})
	replica.New[string](ck, textTable+copySuffix, replica.Options{})
	replica.New[Document](ck, documentTable+copySuffix, replica.Options{})
	lock.New(ck, lockTable)

	mux := http.NewServeMux()
	transactions, err := replica.TransactionHandler(texts, documents)
	if err != nil { // The rows that need the handler report that.
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { respond(w, 0, err) })
	}
	mux.Handle(transactionPath, transactions)
	mux.HandleFunc(insidePath, func(w http.ResponseWriter, request *http.Request) {
		rate, err := runHere(request, ck, tables{texts: texts, documents: documents})
		respond(w, rate, err)
	})
	return mux
}

func respond(w http.ResponseWriter, rate float64, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_ = json.NewEncoder(w).Encode(rate) // The client reports a broken connection.
}

// runInside is like job.run, but the callers run inside a node. The keys of the row must exist.
func runInside(ctx context.Context, n *cluster.Node, r Row, duration time.Duration) (rate float64, err error) {
	query := url.Values{"row": {r.Name}, "duration": {duration.String()}}
	err = n.Do(ctx, http.MethodPost, cluster.KV, insidePath+"?"+query.Encode(), nil, &rate)
	return rate, err
}

// runHere is the node's side of runInside. It uses only the keys that this node owns, or only the others.
func runHere(request *http.Request, ck *clusterkit.ClusterKit, local tables) (float64, error) {
	r, rowErr := Parse(request.FormValue("row"))
	duration, durationErr := time.ParseDuration(request.FormValue("duration"))
	if err := errors.Join(rowErr, durationErr); err != nil {
		return 0, err
	}
	ctx, calls := request.Context(), local.calls(r)
	w, err := newWork(r, calls)
	if err != nil {
		return 0, err
	}
	w.loader, w.data = calls, map[string]dataState{w.prefix: written}
	w.keys = slices.DeleteFunc(w.keys, func(key string) bool {
		p, err := ck.GetPartition(key)
		return err != nil || ck.IsPrimary(p) != (r.Interface == Owner)
	})
	if len(w.keys) == 0 {
		return 0, errors.New("the node has no keys for this interface: use more keys")
	}
	j, err := r.feature().start(w, ctx)
	if err != nil {
		return 0, err
	}
	return j.run(ctx, duration)
}
