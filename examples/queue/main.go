// Command queue is a replicated work queue with at-least-once delivery. A worker takes a
// job for a limited time. If it does not complete the job in time, another worker gets it.
//
// It shows hash tags, Scan inside Transact, and TTLs as timeouts. To run it:
//
//	go build
//	./queue -id node-1 -http 127.0.0.1:8080 -queue 127.0.0.1:9080 &
//	./queue -id node-2 -http 127.0.0.1:8081 -queue 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -d 'work=write to ann' localhost:9080/mail  # adds a job to the queue "mail"
//	curl -X POST 'localhost:9081/mail/take?hold=30s' # prints a receipt and the work; 204 if there is no job
//	curl -X DELETE localhost:9080/mail/RECEIPT       # completes the job; 409 if the hold has expired
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

var errNoJob = errors.New("no job is available")

// service stores each job under its own key. The name of the queue is the hash tag of all its keys.
type service struct {
	ck      *clusterkit.ClusterKit
	lastIDs *replica.Table[uint64] // queue: the ID of its newest job
	jobs    *replica.Table[string] // {queue}ID: the work
	holds   *replica.Table[string] // {queue}receipt: the key of a job; expires with the hold
}

func main() {
	id := flag.String("id", "node-1", "unique ID of this node")
	httpAddr := flag.String("http", "127.0.0.1:8080", "address of the ClusterKit HTTP API")
	addr := flag.String("queue", "127.0.0.1:9080", "address of the queue service")
	join := flag.String("join", "", "-http address of any member; empty for the first node")
	flag.Parse()

	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *httpAddr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	server := &http.Server{Addr: *addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newHandler declares the tables. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	s := service{
		ck:      ck,
		lastIDs: replica.New[uint64](ck, "last-ids", replica.Options{}),
		jobs:    replica.New[string](ck, "jobs", replica.Options{}),
		holds:   replica.New[string](ck, "holds", replica.Options{}),
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{queue}", s.enqueue)
	mux.HandleFunc("POST /{queue}/take", s.take)
	mux.HandleFunc("DELETE /{queue}/{receipt}", s.complete)
	return mux
}

// enqueue appends a job to the queue. The IDs are padded, so that the keys sort by age.
func (s service) enqueue(w http.ResponseWriter, r *http.Request) {
	tag := url.PathEscape(r.PathValue("queue")) // a tag must not contain braces
	id, err := s.lastIDs.Update(r.Context(), tag, func(id *uint64, _ *replica.KeyState) error {
		*id++
		return nil
	})
	if err == nil {
		err = s.jobs.Set(r.Context(), fmt.Sprintf("{%s}%020d", tag, id), r.FormValue("work"))
	}
	respond(w, "", err)
}

// take delivers the oldest job that no worker holds.
func (s service) take(w http.ResponseWriter, r *http.Request) {
	hold, err := time.ParseDuration(r.FormValue("hold"))
	if err != nil || hold <= 0 {
		http.Error(w, "invalid hold: use a positive duration, such as hold=30s", http.StatusBadRequest)
		return
	}
	tag, receipt := url.PathEscape(r.PathValue("queue")), rand.Text()
	var work string
	err = replica.Transact(r.Context(), s.ck, tag, func(txn *replica.Txn) error {
		held := make(map[string]bool)
		for entry, err := range s.holds.In(txn).Scan("{" + tag + "}") {
			if err != nil {
				return err
			}
			held[entry.Value] = true
		}
		for job, err := range s.jobs.In(txn).Scan("{"+tag+"}", replica.Limit(len(held)+1)) {
			if err != nil {
				return err
			}
			if !held[job.Key] {
				work = job.Value
				return s.holds.In(txn).Set("{"+tag+"}"+receipt, job.Key, replica.WithTTL(hold))
			}
		}
		return errNoJob
	})
	respond(w, receipt+" "+work, err)
}

// complete removes a job and its hold, unless the hold has expired.
func (s service) complete(w http.ResponseWriter, r *http.Request) {
	tag := url.PathEscape(r.PathValue("queue"))
	holdKey := "{" + tag + "}" + r.PathValue("receipt")
	err := replica.Transact(r.Context(), s.ck, tag, func(txn *replica.Txn) error {
		jobKey, err := s.holds.In(txn).Get(holdKey)
		if err != nil {
			return err
		}
		return errors.Join(s.jobs.In(txn).Delete(jobKey), s.holds.In(txn).Delete(holdKey))
	})
	respond(w, "", err)
}

// respond sends text if err is nil, and otherwise the status code for err.
func respond(w http.ResponseWriter, text string, err error) {
	switch {
	case errors.Is(err, errNoJob):
		w.WriteHeader(http.StatusNoContent)
	case errors.Is(err, replica.ErrNotFound):
		http.Error(w, "unknown receipt: the job is complete or the hold has expired", http.StatusConflict)
	case errors.Is(err, replica.ErrTooLarge):
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprint(w, text) //#nosec G705 -- the response is plain text
	}
}
