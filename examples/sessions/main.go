// Command sessions keeps the sessions of a web site, which survive its nodes: a browser may
// be served by another one each time. A session ends half an hour after its last visit.
//
//	go run . -id node-1 -http 127.0.0.1:8080 -site 127.0.0.1:9080 &
//	go run . -id node-2 -http 127.0.0.1:8081 -site 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	go run . -id node-3 -http 127.0.0.1:8082 -site 127.0.0.1:9082 -join 127.0.0.1:8080 &
//	curl -c jar -X POST 'localhost:9080/login?user=ann' # a real site asks for more
//	curl -b jar localhost:9081/                         # any node knows ann
//	curl -b jar -X POST localhost:9082/logout
package main

import (
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

type session struct {
	User   string
	Visits int
}

func main() {
	id := flag.String("id", "node-1", "name of this node")
	addr := flag.String("http", "127.0.0.1:8080", "address of ClusterKit's own API")
	listen := flag.String("site", "127.0.0.1:9080", "address of the site")
	join := flag.String("join", "", "http address of any member; the first node has none")
	flag.Parse()
	o := clusterkit.Options{NodeID: *id, HTTPAddr: *addr, JoinAddr: *join, DataDir: "data-" + *id}
	ck, err := clusterkit.NewClusterKit(o)
	if err != nil {
		log.Fatal(err)
	}
	sessions := replica.New[session](ck, "sessions", replica.Options{Expire: 30 * time.Minute})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	pages := http.NewCrossOriginProtection() // no other site logs anybody in or out
	server := http.Server{Addr: *listen, Handler: pages.Handler(routes(sessions)), ReadHeaderTimeout: 5 * time.Second}
	go func() { log.Fatal(server.ListenAndServe()) }()
	<-ck.Done()
	log.Fatal(ck.Err())
}

var errNobody = errors.New("log in first")

func routes(sessions *replica.Table[session]) http.Handler {
	m := http.NewServeMux()
	m.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		id := rand.Text()
		if err := sessions.Set(r.Context(), id, session{User: r.FormValue("user")}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		//#nosec G124 -- add Secure when the site has TLS
		c := http.Cookie{Name: "session", Value: id, Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode}
		http.SetCookie(w, &c)
	})
	m.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		now, err := sessions.Update(r.Context(), cookie(r), func(s *session, _ *replica.Tx) error {
			if s.User == "" {
				return errNobody // and no session begins
			}
			s.Visits++
			return nil
		})
		switch {
		case errors.Is(err, errNobody):
			http.Error(w, err.Error(), http.StatusUnauthorized)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			fmt.Fprintf(w, "Hello %s, this is visit %d.\n", now.User, now.Visits)
		}
	})
	m.HandleFunc("POST /logout", func(w http.ResponseWriter, r *http.Request) {
		if err := sessions.Set(r.Context(), cookie(r), session{}); err != nil { // the zero value removes it
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return m
}

func cookie(r *http.Request) string {
	if c, err := r.Cookie("session"); err == nil {
		return c.Value
	}
	return ""
}
