// Command sessions stores the login sessions of a web site in a replicated table.
// Any node can serve any request, and sessions survive the loss of a node.
// A session expires 30 minutes after its last visit, even if the cluster is down or is restored from a backup.
//
// It shows Set, Update and Delete of a table with WallClockTTL. To run it:
//
//	go build
//	./sessions -id node-1 -http 127.0.0.1:8080 -site 127.0.0.1:9080 &
//	./sessions -id node-2 -http 127.0.0.1:8081 -site 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	./sessions -id node-3 -http 127.0.0.1:8082 -site 127.0.0.1:9082 -join 127.0.0.1:8080 &
//	curl -c jar -X POST 'localhost:9080/login?user=ann' # a real site would check a password
//	curl -b jar localhost:9081/                         # another node finds the session
//	curl -b jar -X POST localhost:9082/logout
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	cookieName = "session"
	sessionTTL = 30 * time.Minute
)

var errNotLoggedIn = errors.New("not logged in: log in first")

// session is the state of one login.
type session struct {
	User   string
	Visits int
}

// declareSessions declares the table. Without WallClockTTL, an outage or a restore would extend the sessions.
func declareSessions(ck *clusterkit.ClusterKit) *replica.Table[session] {
	return replica.New[session](ck, "sessions", replica.Options{TTL: sessionTTL, WallClockTTL: true})
}

func main() {
	id := flag.String("id", "node-1", "unique ID of this node")
	httpAddr := flag.String("http", "127.0.0.1:8080", "address of the ClusterKit HTTP API")
	addr := flag.String("site", "127.0.0.1:9080", "address of the web site")
	join := flag.String("join", "", "-http address of any member; empty for the first node")
	flag.Parse()

	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *httpAddr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	server := &http.Server{Addr: *addr, Handler: routes(declareSessions(ck)), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

func routes(sessions *replica.Table[session]) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		id := rand.Text()
		if err := sessions.Set(r.Context(), id, session{User: r.FormValue("user")}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		//#nosec G124 -- add Secure when the site has TLS
		cookie := http.Cookie{Name: cookieName, Value: id, Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode}
		http.SetCookie(w, &cookie)
	})
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		updated, err := sessions.Update(r.Context(), sessionID(r), func(s *session, state *replica.KeyState) error {
			if !state.Exists() {
				return errNotLoggedIn // an error aborts the update, so no session is created
			}
			s.Visits++
			return nil
		})
		switch {
		case errors.Is(err, errNotLoggedIn):
			http.Error(w, err.Error(), http.StatusUnauthorized)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			fmt.Fprintf(w, "Hello %s, this is visit %d.\n", updated.User, updated.Visits)
		}
	})
	mux.HandleFunc("POST /logout", func(w http.ResponseWriter, r *http.Request) {
		if err := sessions.Delete(r.Context(), sessionID(r)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}

// sessionID returns the ID in the request's session cookie, or "" if there is none.
func sessionID(r *http.Request) string {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return ""
	}
	return cookie.Value
}
