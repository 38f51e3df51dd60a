// Command queue is a replicated work queue with at-least-once delivery. A worker takes a
// job for a limited time. If it does not complete the job in time, another worker gets it.
//
// It shows a state machine with deadlines, and a Query that waits. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./queue &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./queue &
//	curl -d 'work=write to ann' localhost:9080/mail  # adds a job to the queue "mail"
//	curl -X POST 'localhost:9081/mail/take?hold=30s' # prints a receipt and the work; 204 if there is no job
//	curl -X DELETE localhost:9080/mail/RECEIPT       # completes the job; 409 if the hold has expired
//	curl -X POST 'localhost:9081/mail/take?hold=30s&wait=20s' # a long poll: waits up to 20 s for a job
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"log"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// Queues has the queues of one partition. The key of a command is the name of its queue.
//
// A hold needs no timer: each command compares the deadlines with its own Time, which is the same on all replicas.
// Times are Unix microseconds.
type Queues struct {
	Jobs map[string][]Job // oldest first
	Last uint64           // the index of the last command
}

// Job stays in its queue until a worker completes it.
type Job struct {
	Work      []byte
	Receipt   string // identifies the last delivery
	HeldUntil int64  // 0 before the first delivery
}

// Change is a command. It has one of its fields set.
type Change struct {
	Add      *Add
	Take     *Take
	Complete *Complete
}

// Add appends a job.
type Add struct{ Work []byte }

// Take delivers the oldest job that no worker holds. The caller chooses the random receipt, because Apply must not.
type Take struct {
	Receipt string
	Hold    time.Duration
}

// Complete acknowledges a delivery, and removes the job. It is refused if the hold has expired.
type Complete struct{ Receipt string }

// Result is the result of a Change.
type Result struct {
	OK   bool
	Work []byte
	// If Take finds no job, no hold expires before RetryAt. RetryIn is the time until then by the primary's clock.
	RetryAt int64
	RetryIn time.Duration
}

// Apply runs on every replica, with the same commands in the same order.
func (q *Queues) Apply(command statemachine.Command[Change]) (Result, error) {
	q.Last = command.Index
	name, change, now := command.Key, command.Value, command.Time.UnixMicro()
	switch {
	case change.Add != nil:
		q.Jobs[name] = append(q.Jobs[name], Job{Work: change.Add.Work})
		return Result{OK: true}, nil
	case change.Take != nil:
		return q.take(name, *change.Take, now), nil
	case change.Complete != nil:
		return Result{OK: q.complete(name, change.Complete.Receipt, now)}, nil
	}
	return Result{}, nil
}

func (q *Queues) take(name string, take Take, now int64) Result {
	jobs, retryAt := q.Jobs[name], now+time.Hour.Microseconds()
	for i, job := range jobs {
		if job.HeldUntil <= now {
			jobs[i].Receipt, jobs[i].HeldUntil = take.Receipt, now+take.Hold.Microseconds()
			return Result{OK: true, Work: job.Work}
		}
		retryAt = min(retryAt, job.HeldUntil)
	}
	return Result{RetryAt: retryAt, RetryIn: time.Duration(retryAt-now) * time.Microsecond}
}

func (q *Queues) complete(name, receipt string, now int64) bool {
	jobs := q.Jobs[name]
	i := slices.IndexFunc(jobs, func(job Job) bool { return job.Receipt == receipt })
	if i < 0 || jobs[i].HeldUntil <= now {
		return false
	}
	// Held jobs are near the front, so close the gap from there. slices.Delete would move the whole backlog.
	copy(jobs[1:], jobs[:i])
	jobs[0] = Job{}
	q.Jobs[name] = jobs[1:]
	if len(jobs) == 1 {
		delete(q.Jobs, name)
	}
	return true
}

// hasJobBefore is a query. It has an answer once the queue has a job that is free, or whose hold ends before a time.
func hasJobBefore(_ context.Context, q *Queues, name string, before int64) (struct{}, error) {
	if !slices.ContainsFunc(q.Jobs[name], func(job Job) bool { return job.HeldUntil < before }) {
		return struct{}{}, statemachine.ErrNoAnswer
	}
	return struct{}{}, nil
}

func (q *Queues) Applied() (uint64, error) { return q.Last, nil }
func (q *Queues) Close() error             { return nil }

// Snapshot clones the slices too, because Apply changes them in place.
func (q *Queues) Snapshot() func(dir string) error {
	clone := Queues{Jobs: map[string][]Job{}, Last: q.Last}
	for name, jobs := range q.Jobs {
		clone.Jobs[name] = slices.Clone(jobs)
	}
	return func(dir string) error {
		file, err := os.Create(filepath.Join(dir, "queues.gob"))
		if err != nil {
			return err
		}
		return errors.Join(gob.NewEncoder(file).Encode(clone), file.Close())
	}
}

// openQueues loads a snapshot. The directory of a new partition is empty.
func openQueues(dir string) (*Queues, error) {
	q := &Queues{Jobs: map[string][]Job{}}
	file, err := os.Open(filepath.Join(dir, "queues.gob"))
	if errors.Is(err, fs.ErrNotExist) {
		return q, nil
	} else if err != nil {
		return nil, err
	}
	return q, errors.Join(gob.NewDecoder(file).Decode(q), file.Close())
}

// Prune lets "clusterkit split" divide a partition.
func (q *Queues) Prune(keep func(key string) bool) error {
	maps.DeleteFunc(q.Jobs, func(name string, _ []Job) bool { return !keep(name) })
	return nil
}

// Checksum lets ClusterKit compare the replicas.
func (q *Queues) Checksum() (uint64, error) {
	hash := fnv.New64a()
	_, err := fmt.Fprintf(hash, "%x", q.Jobs) // Package fmt sorts the keys.
	return hash.Sum64(), err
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
	server := &http.Server{Addr: addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// maxWorkBytes keeps the result of Take below its limit of 1 MiB. A larger job could never be delivered.
const maxWorkBytes = 1000 << 10

// service serves the queues over HTTP, on any node.
type service struct {
	queues    *statemachine.Set[*Queues, Change, Result]
	jobBefore *statemachine.Query[int64, struct{}]
}

// newHandler declares the state machine. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	queues := statemachine.New(ck, "queues", openQueues)
	s := service{queues: queues, jobBefore: statemachine.NewQuery(queues, "job-before", hasJobBefore)}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{queue}", s.enqueue)
	mux.HandleFunc("POST /{queue}/take", s.take)
	mux.HandleFunc("DELETE /{queue}/{receipt}", s.complete)
	return mux
}

func (s service) enqueue(w http.ResponseWriter, r *http.Request) {
	// FormValue would turn a malformed form into an empty job.
	if err := r.ParseForm(); err != nil || !r.Form.Has("work") {
		http.Error(w, "the form is invalid or too large: send the URL-encoded field work", http.StatusBadRequest)
		return
	}
	add := Add{Work: []byte(r.Form.Get("work"))}
	if len(add.Work) > maxWorkBytes {
		fail(w, fmt.Errorf("%w: send at most %d bytes of work", replica.ErrTooLarge, maxWorkBytes))
		return
	}
	if _, err := s.queues.Propose(r.Context(), r.PathValue("queue"), Change{Add: &add}); err != nil {
		fail(w, err)
	}
}

func (s service) take(w http.ResponseWriter, r *http.Request) {
	hold, holdErr := time.ParseDuration(r.FormValue("hold"))
	wait, waitErr := time.ParseDuration(cmp.Or(r.FormValue("wait"), "0"))
	if holdErr != nil || waitErr != nil || hold <= 0 || wait < 0 {
		http.Error(w, "invalid hold or wait: use positive durations, such as hold=30s&wait=20s", http.StatusBadRequest)
		return
	}
	take := Take{Receipt: rand.Text(), Hold: hold}
	result, err := s.poll(r.Context(), r.PathValue("queue"), take, time.Now().Add(wait))
	switch {
	case err != nil:
		fail(w, err)
	case !result.OK:
		w.WriteHeader(http.StatusNoContent)
	default:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintf(w, "%s %s", take.Receipt, result.Work) //#nosec G705 -- the response is plain text
	}
}

// poll tries to take a job until the deadline. A query reserves nothing, so another worker may get the job first.
func (s service) poll(ctx context.Context, name string, take Take, deadline time.Time) (Result, error) {
	for {
		// The deadline must not interrupt the command, or it could hold a job that no worker gets.
		// The option lets workers empty the queue of a full cluster.
		result, err := s.queues.Propose(ctx, name, Change{Take: &take}, statemachine.WithFreesSpace())
		if err != nil || result.OK || !time.Now().Before(deadline) {
			return result, err
		}
		// Only commands wake a query, so the timeout has to cover the next hold that expires.
		waitCtx, cancel := context.WithTimeout(ctx, min(result.RetryIn, time.Until(deadline)))
		_, err = s.jobBefore.Wait(waitCtx, name, result.RetryAt)
		cancel()
		if errors.Is(err, clusterkit.ErrStopped) || !time.Now().Before(deadline) {
			return Result{}, nil
		}
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return Result{}, err
		}
	}
}

func (s service) complete(w http.ResponseWriter, r *http.Request) {
	change := Change{Complete: &Complete{Receipt: r.PathValue("receipt")}}
	result, err := s.queues.Propose(r.Context(), r.PathValue("queue"), change, statemachine.WithFreesSpace())
	if err != nil {
		fail(w, err)
	} else if !result.OK {
		http.Error(w, "unknown receipt: the job is complete or the hold has expired", http.StatusConflict)
	}
}

// fail tells the client whether its request was too large, or whether it can try again.
func fail(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	if errors.Is(err, replica.ErrTooLarge) {
		status = http.StatusRequestEntityTooLarge
	}
	http.Error(w, err.Error(), status)
}
