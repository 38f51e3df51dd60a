// Command sessions stores the login sessions of a web site in a replicated table.
// Any node can serve any request, and sessions survive the loss of a node.
// A session expires 30 minutes after its last visit, even if the cluster is down or is restored from a backup.
//
// It shows Set, Update and Delete of a table with WallClockTTL. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./sessions &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 \
//		JOIN_ADDR=127.0.0.1:8080 ./sessions &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 \
//		JOIN_ADDR=127.0.0.1:8080 ./sessions &
//	curl -c jar -X POST 'localhost:9080/login?user=ann' # a real site would check a password
//	curl -b jar localhost:9081/                         # another node finds the session
//	curl -b jar -X POST localhost:9082/logout
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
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
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: routes(declareSessions(ck)), ReadHeaderTimeout: 5 * time.Second}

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
		updated, err := sessions.Update(r.Context(), sessionID(r), func(s *session, _ *replica.KeyState) error {
			s.Visits++
			return nil
		}, replica.IfExists()) // Otherwise Update would create a session for any cookie.
		switch {
		case errors.Is(err, replica.ErrConditionFailed):
			http.Error(w, "not logged in: log in first", http.StatusUnauthorized)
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
