// Command locks is a lock service that survives its nodes, for owners that may die:
//
//	go run . -id node-1 -http 127.0.0.1:8080 -locks 127.0.0.1:9080 &
//	go run . -id node-2 -http 127.0.0.1:8081 -locks 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -X POST 'localhost:9080/locks/report?owner=ann&ttl=30s' # waits until it is ann's, and prints a token
//	curl -X DELETE 'localhost:9081/locks/report?owner=ann'       # any node
//
// An owner who asks again in time keeps the lock. Tokens grow: send yours along with what
// you do, and have others refuse lower ones than they have seen.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

type lock struct { // the zero value is free
	Owner string
	Token uint64
}

type service struct{ locks *replica.Table[lock] }

func main() {
	id := flag.String("id", "node-1", "name of this node")
	addr := flag.String("http", "127.0.0.1:8080", "address of ClusterKit's own API")
	listen := flag.String("locks", "127.0.0.1:9080", "address of the lock service")
	join := flag.String("join", "", "http address of any member; the first node has none")
	flag.Parse()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *addr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	s := service{replica.New[lock](ck, "locks", replica.Options{})}
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	pages := http.NewCrossOriginProtection() // no web site takes locks by the browser of somebody who reaches this
	server := http.Server{Addr: *listen, Handler: pages.Handler(s.routes()), ReadHeaderTimeout: 5 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func (s service) routes() http.Handler {
	m := http.NewServeMux()
	m.HandleFunc("POST /locks/{name}", func(w http.ResponseWriter, r *http.Request) {
		ttl, err := time.ParseDuration(r.FormValue("ttl"))
		if err != nil || ttl <= 0 || r.FormValue("owner") == "" {
			http.Error(w, "use owner=ann&ttl=30s", http.StatusBadRequest)
		} else if token, err := s.acquire(r.Context(), r.PathValue("name"), r.FormValue("owner"), ttl); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else {
			fmt.Fprintln(w, token)
		}
	})
	m.HandleFunc("DELETE /locks/{name}", func(w http.ResponseWriter, r *http.Request) {
		if _, err := s.locks.Update(r.Context(), r.PathValue("name"), func(l *lock, _ *replica.Tx) error {
			if l.Owner == r.FormValue("owner") {
				*l = lock{}
			}
			return nil
		}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return m
}

// acquire waits until the lock is free, or the owner's already.
func (s service) acquire(ctx context.Context, name, owner string, ttl time.Duration) (uint64, error) {
	held := errors.New("another owner holds the lock")
	for _, err := range s.locks.Watch(ctx, name) { // now, and after each change
		if err != nil {
			return 0, err
		}
		l, err := s.locks.Update(ctx, name, func(l *lock, tx *replica.Tx) error {
			if l.Owner == "" {
				*l = lock{owner, tx.Seq}
			}
			if tx.Expire(ttl); l.Owner != owner {
				return held
			}
			return nil
		})
		if !errors.Is(err, held) {
			return l.Token, err
		}
	}
	return 0, ctx.Err()
}
