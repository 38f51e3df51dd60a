// Command queue gives work to workers that may die: what is not done in time the next one gets.
//
//	go run . -id node-1 -http 127.0.0.1:8080 -queue 127.0.0.1:9080 &
//	go run . -id node-2 -http 127.0.0.1:8081 -queue 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -d 'work=write to ann' localhost:9080/mail  # puts a job into the queue mail
//	curl -X POST 'localhost:9081/mail/take?hold=30s' # any node: "17 write to ann"; 204: nothing is to be done
//	curl -X DELETE localhost:9080/mail/17            # it is done; 409: too late, somebody else has it
package main

import (
	"flag"
	"fmt"
	"log"
	"net/http"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

type job struct {
	Try   uint64 // a new one each time that it is given out
	Work  string
	Until time.Duration // somebody has it until then, by the Clock
}

func main() {
	id := flag.String("id", "node-1", "name of this node")
	addr := flag.String("http", "127.0.0.1:8080", "address of ClusterKit's own API")
	listen := flag.String("queue", "127.0.0.1:9080", "address of the queues")
	join := flag.String("join", "", "http address of any member; the first node has none")
	flag.Parse()
	o := clusterkit.Options{NodeID: *id, HTTPAddr: *addr, JoinAddr: *join, DataDir: "data-" + *id}
	ck, err := clusterkit.NewClusterKit(o)
	if err != nil {
		log.Fatal(err)
	}
	queues := replica.New[[]job](ck, "queues", replica.Options{})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	pages := http.NewCrossOriginProtection() // no web site takes work by the browser of somebody who reaches this
	server := http.Server{Addr: *listen, Handler: pages.Handler(routes(queues)), ReadHeaderTimeout: 5 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func routes(queues *replica.Table[[]job]) http.Handler {
	m := http.NewServeMux()
	for pattern, change := range map[string]func(*http.Request, *[]job, *replica.Tx) (said string, status int){
		"POST /{queue}": put, "POST /{queue}/take": take, "DELETE /{queue}/{try}": done,
	} {
		m.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			said, status := "", http.StatusOK
			_, err := queues.Update(r.Context(), r.PathValue("queue"), func(q *[]job, tx *replica.Tx) error {
				if said, status = change(r, q, tx); status != http.StatusOK {
					return fmt.Errorf("nothing changes")
				}
				return nil
			})
			if err != nil && status == http.StatusOK {
				said, status = err.Error(), http.StatusServiceUnavailable
			}
			w.WriteHeader(status)
			fmt.Fprint(w, said) //#nosec G705 -- a job follows its number: no browser takes that for a page
		})
	}
	return m
}

func put(r *http.Request, q *[]job, _ *replica.Tx) (string, int) {
	if len(*q) >= 1000 || len(r.FormValue("work")) > 1000 { // so it stays within a change, also when all are taken
		return "a queue has room for 1,000 jobs of 1,000 bytes", http.StatusInsufficientStorage
	}
	*q = append(*q, job{Work: r.FormValue("work")})
	return "", http.StatusOK
}

func take(r *http.Request, q *[]job, tx *replica.Tx) (string, int) {
	hold, err := time.ParseDuration(r.FormValue("hold"))
	if err != nil {
		return "use hold=30s", http.StatusBadRequest
	}
	i := slices.IndexFunc(*q, func(j job) bool { return j.Until <= tx.Clock })
	if i < 0 {
		return "", http.StatusNoContent
	}
	(*q)[i].Try, (*q)[i].Until = tx.Seq, tx.Clock+hold
	return fmt.Sprint(tx.Seq, " ", (*q)[i].Work), http.StatusOK
}

func done(r *http.Request, q *[]job, _ *replica.Tx) (string, int) {
	i := slices.IndexFunc(*q, func(j job) bool { return j.Try > 0 && fmt.Sprint(j.Try) == r.PathValue("try") })
	if i < 0 {
		return "too late", http.StatusConflict
	}
	*q = slices.Delete(*q, i, i+1)
	return "", http.StatusOK
}
