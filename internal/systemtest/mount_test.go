package systemtest

import (
	"bufio"
	"fmt"
	"mime/multipart"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

func TestMount_EndpointsKeepTheirPathsAndAuthorization(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/panic" {
					panic("a bug")
				}
				w.WriteHeader(http.StatusTeapot)
			}))
		}, func(_ int, o *clusterkit.Options) { o.Security.AuthToken = "operator-token-0123456789abcdef01234567" })
		for request, status := range map[string]int{
			"POST /kv/set": 418, "GET /keys?partition=partition-1": 418, "GET /data/file": 418, "GET /rooms/": 418,
			"GET /rooms//a": 418, "GET /panic": 0,
			"GET /": 200, "GET /cluster": 200, "GET /health/": 200, "DELETE /cluster": 405, "GET /nodes/unknown": 404,
			"POST /nodes/node-0/drain": 401, "GET /tables/t/keys?key=k": 401,
		} {
			if got := c.send(0, request, ""); got.status != status {
				t.Errorf("%s: got status %d and %q, want %d", request, got.status, got.body, status)
			}
		}
		wantReply(t, c.send(0, "POST /kv/set", "", "Sec-Fetch-Site: cross-site"), 403, "cross-origin")
	})
}

func TestMount_ApplicationTrafficDoesNotStarveTheAPI(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		entered := make(chan struct{})
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			ck.Mount(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				entered <- struct{}{}
				<-t.Context().Done()
			}))
		})
		idle, err := c.Network(0).DialContext(t.Context(), "10.0.0.1:8080")
		if err != nil {
			t.Fatal(err)
		}
		defer idle.Close()
		// The requests exceed the API's limits on connections and on the request rate.
		for range 2100 {
			conn, err := c.Network(0).DialContext(t.Context(), "10.0.0.1:8080")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			fmt.Fprint(conn, "GET /wait HTTP/1.0\r\n\r\n")
			<-entered
		}
		started := time.Now()
		fmt.Fprint(idle, "GET /cluster HTTP/1.0\r\n\r\n")
		wantReply(t, readReply(http.ReadResponse(bufio.NewReader(idle), nil)), 200, "node-0")
		wantReply(t, c.send(0, "GET /ready", ""), 200, "")
		if took := time.Since(started); took > 10*time.Millisecond {
			t.Errorf("the API took %v", took)
		}
	})
}

func TestMount_RequestCanUseTablesWhileItsNodeStops(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		entered := make(chan struct{})
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			table := replica.New[int](ck, "numbers", replica.Options{})
			ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				close(entered)
				for i := range 20 {
					time.Sleep(100 * time.Millisecond)
					if err := table.Set(r.Context(), fmt.Sprint(i), i); err != nil {
						http.Error(w, err.Error(), http.StatusInternalServerError)
						return
					}
				}
			}))
		})
		pending := c.sendAsync(0, "POST /fill", "")
		<-entered
		if err := c.Node(0).Stop(); err != nil {
			t.Error(err)
		}
		wantReply(t, <-pending, 200, "")
	})
}

func TestMount_DoesNotUseTheConnectionsOfARole(t *testing.T) {
	const token = "reader-token-0123456789abcdef0123456789"
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			ck.Mount(ck.Authenticate(http.NotFoundHandler()))
		}, func(_ int, o *clusterkit.Options) {
			o.Security.AuthToken = "operator-token-0123456789abcdef01234567"
			o.Security.Roles = []clusterkit.ClientRole{{
				Name: "reader", Tokens: []string{token}, Limits: clusterkit.ClientLimits{Connections: 4},
			}}
		})
		for range 5 { // Each request leaves an idle connection.
			wantReply(t, c.send(0, "GET /page", "", "Authorization: Bearer "+token), 404, "")
		}
		wantReply(t, c.send(0, "GET /cluster", "", "Authorization: Bearer "+token), 200, "")
	})
}

func TestMount_RemovesTheFilesOfMultipartForms(t *testing.T) {
	const body = "--b\r\nContent-Disposition: form-data; name=file; filename=a\r\n\r\ntext\r\n--b--\r\n"
	bubble.Test(t, func(t *testing.T) {
		uploads := make(chan *multipart.FileHeader, 1)
		upload := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if err := r.ParseMultipartForm(0); err != nil {
				t.Error(err)
			}
			uploads <- r.MultipartForm.File["file"][0]
		})
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			mux := http.NewServeMux()
			mux.Handle("/mounted", upload)
			mux.Handle("/routed", workload.Route(ck, "upload", queryKey, upload))
			ck.Mount(mux)
		})
		for _, target := range []string{"/mounted", "/routed?key=a"} {
			wantReply(t, c.send(0, "POST "+target, body, "Content-Type: multipart/form-data; boundary=b"), 200, "")
			if file, err := (<-uploads).Open(); err == nil {
				_ = file.Close()
				t.Errorf("%s has left its temporary file", target)
			}
		}
	})
}

func TestMount_TrustsItsOwnFrontEndButTheAPIDoesNot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			mux := http.NewServeMux()
			mux.HandleFunc("/orders", func(http.ResponseWriter, *http.Request) {})
			mux.Handle("/admin/", http.StripPrefix("/admin", ck.Handler()))
			ck.Mount(mux)
		}, func(_ int, o *clusterkit.Options) {
			o.Security.TrustedOrigins = []string{"http://localhost:5173"}
			o.Security.HTTPNames = []string{"app.example.com"}
		})
		for origin, status := range map[string]int{
			"http://localhost:5173": 200, "https://app.example.com": 200,
			"http://localhost:8000": 403, "http://app.example.com": 403, "https://page.example": 403,
		} {
			page := []string{"Origin: " + origin, "Sec-Fetch-Site: cross-site"}
			wantReply(t, c.send(0, "POST /orders", "", page...), status, "")
			wantReply(t, c.send(0, "OPTIONS /orders", "", page...), 200, "")
			wantReply(t, c.send(0, "GET /orders", "", append(page, "Upgrade: websocket")...), 200, "")
			wantReply(t, c.send(0, "POST /nodes/node-0/drain", "", page...), 403, "cross-origin")
			wantReply(t, c.send(0, "POST /admin/nodes/node-0/drain", "", page...), 403, "cross-origin")
		}
	})
}
