package systemtest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

// BenchmarkRoute measures a small request on loopback, including its client. Compare runs with benchstat.
func BenchmarkRoute(b *testing.B) {
	var nodes [2]*clusterkit.ClusterKit
	var servers [2]*httptest.Server
	for i := range nodes {
		o := clusterkit.Options{
			NodeID: fmt.Sprint("node-", i), DataDir: b.TempDir(), Logger: slog.New(slog.DiscardHandler),
			HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
			Config: &clusterkit.Config{PartitionCount: 1, ReplicationFactor: 1},
		}
		o.Failover.MinLease = 1500 * time.Millisecond
		o.Bootstrap = i == 0
		if i > 0 {
			o.JoinAddr = nodes[0].Snapshot().Nodes[0].IP
		}
		ck, err := clusterkit.NewClusterKit(o)
		if err != nil {
			b.Fatal(err)
		}
		mux := http.NewServeMux()
		mux.Handle("/rooms/{room}", workload.Route(ck, "rooms",
			func(r *http.Request) string { return r.PathValue("room") },
			http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				_, _ = io.WriteString(w, "hello")
			})))
		if err := ck.Start(); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = ck.Stop() })
		ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
		defer cancel()
		if err := ck.WaitReady(ctx); err != nil {
			b.Fatal(err)
		}
		nodes[i], servers[i] = ck, httptest.NewUnstartedServer(mux)
		servers[i].Config.Protocols = new(http.Protocols)
		servers[i].Config.Protocols.SetHTTP1(true)
		servers[i].Config.Protocols.SetUnencryptedHTTP2(true)
		servers[i].Start()
		b.Cleanup(servers[i].Close)
	}
	for _, path := range []string{"local", "forwarded"} {
		for _, kind := range []string{"GET-HTTP1", "POST-HTTP1", "POST-HTTP2"} {
			b.Run(path+"/"+kind, func(b *testing.B) {
				entry := 0
				if p, _ := nodes[0].GetPartition("lobby"); nodes[0].IsPrimary(p) != (path == "local") {
					entry = 1
				}
				method, version, _ := strings.Cut(kind, "-")
				transport := &http.Transport{Protocols: new(http.Protocols)}
				transport.Protocols.SetHTTP1(version == "HTTP1")
				transport.Protocols.SetUnencryptedHTTP2(version == "HTTP2")
				defer transport.CloseIdleConnections()
				body := map[string]string{"POST": strings.Repeat("x", 100)}[method]
				b.ReportAllocs()
				for b.Loop() {
					r, _ := http.NewRequest(method, servers[entry].URL+"/rooms/lobby", strings.NewReader(body))
					if got := readReply(transport.RoundTrip(r)); got.body != "hello" {
						b.Fatal(got)
					}
				}
			})
		}
	}
}
