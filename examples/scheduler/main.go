// Command scheduler runs periodic jobs. Each job runs on the primary of its key, and
// moves to another node if that node fails.
//
// It shows Table.Reconcile. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./scheduler &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 \
//		JOIN_ADDR=127.0.0.1:8080 ./scheduler &
//	curl -X PUT 'localhost:9080/jobs/report?every=5s' # schedules the job through any node
//	curl -X DELETE localhost:9081/jobs/report         # removes it
//
// Each run executes at least once, because a node can crash before it records a finished
// run. Use the run number to detect duplicates. Runs missed during an outage are merged
// into one.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// job is the schedule of one named job.
type job struct {
	Next  time.Time     // when the next run is due
	Every time.Duration // interval between runs
	Run   uint64        // number of the next run
}

// workFunc executes one run of a job. If it returns an error, the run is retried.
type workFunc func(ctx context.Context, name string, run uint64) error

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	jobs := schedule(ck, func(_ context.Context, name string, run uint64) error {
		log.Printf("running job %q on %s (run %d)", name, ck.GetMyNodeID(), run)
		return nil
	})
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: routes(jobs), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// schedule declares the job table and calls work whenever a job is due.
func schedule(ck *clusterkit.ClusterKit, work workFunc) *replica.Table[job] {
	jobs := replica.New[job](ck, "jobs", replica.Options{})
	jobs.Reconcile(func(ctx context.Context, name string, j job) (again time.Duration, err error) {
		if wait := time.Until(j.Next); wait > 0 {
			return wait, nil
		}
		if err := work(ctx, name, j.Run); err != nil {
			return 0, err
		}
		_, err = jobs.Update(ctx, name, func(current *job, _ *replica.KeyState) error {
			if current.Run == j.Run { // otherwise a client replaced it
				current.Next = j.Next.Add(time.Since(j.Next).Truncate(j.Every) + j.Every)
				current.Run++
			}
			return nil
		}, replica.IfExists())
		if errors.Is(err, replica.ErrConditionFailed) {
			return 0, nil // a client removed the job during the run
		}
		return 0, err
	})
	return jobs
}

func routes(jobs *replica.Table[job]) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /jobs/{name}", func(w http.ResponseWriter, r *http.Request) {
		every, err := time.ParseDuration(r.FormValue("every"))
		if err != nil || every <= 0 {
			http.Error(w, "invalid interval: use a positive duration, such as every=5s", http.StatusBadRequest)
			return
		}
		next := time.Now().Add(every)
		_, err = jobs.Update(r.Context(), r.PathValue("name"), func(j *job, state *replica.KeyState) error {
			// state.Seq is higher than every run number of an earlier job with this name.
			*j = job{Next: next, Every: every, Run: state.Seq}
			return nil
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("DELETE /jobs/{name}", func(w http.ResponseWriter, r *http.Request) {
		if err := jobs.Delete(r.Context(), r.PathValue("name")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}
