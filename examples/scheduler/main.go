// Command scheduler runs jobs in time, each on one node of several, whichever of them live:
//
//	go run . -id node-1 -http 127.0.0.1:8080 -jobs 127.0.0.1:9080 &
//	go run . -id node-2 -http 127.0.0.1:8081 -jobs 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -X PUT 'localhost:9080/jobs/report?every=5s' # any node; DELETE ends it
//
// A job runs at least once each time: its node may die before it has noted that. So a run has
// a number, by which whoever is asked to do something twice can tell. What was missed while
// nobody was there runs once.
package main

import (
	"context"
	"flag"
	"log"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

type job struct {
	Next  time.Time
	Every time.Duration
	Run   uint64
}

func main() {
	id := flag.String("id", "node-1", "name of this node")
	addr := flag.String("http", "127.0.0.1:8080", "address of ClusterKit's own API")
	listen := flag.String("jobs", "127.0.0.1:9080", "address of the scheduler")
	join := flag.String("join", "", "http address of any member; the first node has none")
	flag.Parse()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *addr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	jobs := schedule(ck, func(_ context.Context, name string, run uint64) error {
		log.Printf("%s runs on %s, as number %d", name, *id, run)
		return nil
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	pages := http.NewCrossOriginProtection() // no web site changes jobs by the browser of somebody who reaches this
	server := http.Server{Addr: *listen, Handler: pages.Handler(routes(jobs)), ReadHeaderTimeout: 5 * time.Second}
	log.Fatal(server.ListenAndServe())
}

// schedule has work done for each job when it is due. An error of it is a reason to try again.
func schedule(
	ck *clusterkit.ClusterKit, work func(ctx context.Context, name string, run uint64) error,
) *replica.Table[job] {
	jobs := replica.New[job](ck, "jobs", replica.Options{})
	jobs.Reconcile(func(ctx context.Context, name string, j job) (again time.Duration, err error) {
		if wait := time.Until(j.Next); wait > 0 {
			return wait, nil
		}
		if err := work(ctx, name, j.Run); err != nil {
			return 0, err
		}
		_, err = jobs.Update(ctx, name, func(now *job, _ *replica.Tx) error {
			if now.Run == j.Run && now.Every == j.Every { // else somebody has set it anew, or ended it
				missed := time.Since(j.Next) / j.Every
				now.Next, now.Run = j.Next.Add((missed+1)*j.Every), j.Run+1
			}
			return nil
		})
		return 0, err
	})
	return jobs
}

func routes(jobs *replica.Table[job]) http.Handler {
	m := http.NewServeMux()
	set := func(w http.ResponseWriter, r *http.Request, j job) {
		if _, err := jobs.Update(r.Context(), r.PathValue("name"), func(now *job, tx *replica.Tx) error {
			if *now = j; j.Every > 0 {
				now.Run = tx.Seq // above those of any job that had the name
			}
			return nil
		}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
	m.HandleFunc("PUT /jobs/{name}", func(w http.ResponseWriter, r *http.Request) {
		every, err := time.ParseDuration(r.FormValue("every"))
		if err != nil || every <= 0 {
			http.Error(w, "use every=5s", http.StatusBadRequest)
			return
		}
		set(w, r, job{Next: time.Now().Add(every), Every: every})
	})
	m.HandleFunc("DELETE /jobs/{name}", func(w http.ResponseWriter, r *http.Request) { set(w, r, job{}) })
	return m
}
