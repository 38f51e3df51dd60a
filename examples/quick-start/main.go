// A replicated key-value store on disk: any node takes any request.
package main

import (
	"flag"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

func main() {
	id := flag.String("id", "node-1", "name of this node")
	addr := flag.String("http", "127.0.0.1:8080", "address of ClusterKit's own API")
	kv := flag.String("kv", "127.0.0.1:9080", "address of the store")
	join := flag.String("join", "", "http address of any member; the first node has none")
	flag.Parse()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *addr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	values := replica.New[string](ck, "values", replica.Options{}) // any Go type will do
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	pages := http.NewCrossOriginProtection() // no web site writes by the browser of somebody who reaches this
	server := http.Server{Addr: *kv, Handler: pages.Handler(routes(values)), ReadHeaderTimeout: 5 * time.Second}
	go func() { log.Fatal(server.ListenAndServe()) }()
	<-ck.Done()
	log.Fatal(ck.Err())
}

func routes(values *replica.Table[string]) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /set/{key}/{value}", func(w http.ResponseWriter, r *http.Request) {
		answer(w, "", values.Set(r.Context(), r.PathValue("key"), r.PathValue("value")))
	})
	mux.HandleFunc("GET /get/{key}", func(w http.ResponseWriter, r *http.Request) {
		value, err := values.Get(r.Context(), r.PathValue("key"))
		answer(w, value, err)
	})
	return mux
}

func answer(w http.ResponseWriter, text string, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable) // try again
		return
	}
	// Without this a browser may take a value for a page.
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, text) //#nosec G705 -- plain text
}
