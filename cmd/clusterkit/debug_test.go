package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/workload"
)

const debugToken = "canary-of-the-operators-token"

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func declareNothing(*clusterkit.ClusterKit) any { return nil }

// simulatedClient returns a client of node-0.
func simulatedClient[A any](t *testing.T, c *clustertest.Cluster[A]) apiClient {
	t.Helper()
	client := apiClient{dial: func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Dial(ctx, addr) }}
	mustSucceed(t, client.Addr.UnmarshalText([]byte(c.Node(0).Snapshot().Node("node-0").IP)))
	return client
}

type runnable interface{ Run(*env) error }

func outputOf(t *testing.T, command runnable) string {
	t.Helper()
	var out strings.Builder
	mustSucceed(t, command.Run(&env{ctx: t.Context(), stdout: &out, stderr: t.Output(), now: time.Now}))
	return out.String()
}

// awaitOutput repeats a command until it prints the text, for two minutes of virtual time.
func awaitOutput(t *testing.T, command runnable, text string) {
	t.Helper()
	for range 120 {
		if strings.Contains(outputOf(t, command), text) {
			return
		}
		time.Sleep(time.Second)
	}
	t.Fatalf("the output lacks %q:\n%s", text, outputOf(t, command))
}

// unpack returns the files below the archive's top directory, and checks their names.
func unpack(t *testing.T, archive string) (files map[string]string, summary debugSummary) {
	t.Helper()
	compressed, err := gzip.NewReader(strings.NewReader(archive))
	mustSucceed(t, err)
	plain, err := io.ReadAll(compressed)
	mustSucceed(t, err)
	files = map[string]string{}
	safeName := regexp.MustCompile(`^clusterkit-debug-[\d-]+/([\w-]+/)?\w+\.\w+$`)
	entries := tar.NewReader(bytes.NewReader(plain))
	for header, err := entries.Next(); !errors.Is(err, io.EOF); header, err = entries.Next() {
		mustSucceed(t, err)
		content, err := io.ReadAll(entries)
		mustSucceed(t, err)
		_, name, _ := strings.Cut(header.Name, "/")
		if !safeName.MatchString(header.Name) || files[name] != "" {
			t.Errorf("the name %q is unsafe or repeated", header.Name)
		}
		files[name] = string(content)
	}
	mustSucceed(t, json.Unmarshal([]byte(files["summary.json"]), &summary))
	return files, summary
}

func runDebug(t *testing.T, args ...string) (files map[string]string, summary debugSummary, stderr string) {
	t.Helper()
	code, out, stderr := runCLI(t.Context(), append([]string{"debug", "-", "--timeout=1m"}, args...)...)
	if code != exitOK {
		t.Fatalf("debug %v: exit %d, %s", args, code, stderr)
	}
	files, summary = unpack(t, out)
	return files, summary, stderr
}

func wantComplete(t *testing.T, summary debugSummary, nodes int) {
	t.Helper()
	if !summary.Complete || len(summary.Nodes) != nodes {
		t.Errorf("got %+v, want a complete archive of %d nodes", summary, nodes)
	}
}

const canaryArgument = 0x5ec2e7ab

// holdArgument has its argument on the stack until ctx is done.
//
//go:noinline
func holdArgument(ctx context.Context, argument int) int {
	<-ctx.Done()
	return argument
}

// wantNoCanary looks for canaries as text, and in the usual encodings of bytes.
func wantNoCanary(t *testing.T, files map[string]string) {
	t.Helper()
	word := []byte("canary")
	canary := regexp.MustCompile(fmt.Sprintf("%s|%s|%s|0x%x",
		word, base64.StdEncoding.EncodeToString(word), hex.EncodeToString(word), canaryArgument))
	for name, content := range files {
		for line := range strings.Lines(content) {
			if canary.MatchString(line) {
				t.Errorf("%s has a canary: %s", name, line)
			}
		}
	}
}

func TestDebug_HoldsNoSecretsOrData(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const roleToken = "canary-of-the-token-of-a-role"
		ctx := t.Context()
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *replica.Table[string] {
			return replica.New[string](node, "notes", replica.Options{})
		}, func(_ int, o *clusterkit.Options) {
			o.Services = map[string]string{"status": "postgres://app:canary-password@db"} // also the name of a field
			o.Security.AuthToken, o.Security.AuthReads = debugToken, true                 // No request is anonymous.
			o.Security.GossipKeys = [][]byte{[]byte("canary-of-the-gossip-key-32bytes")}
			o.Security.Roles = []clusterkit.ClientRole{{
				Name: "shop", Tokens: []string{roleToken}, Grants: []clusterkit.Grant{{Table: "*", Prefix: "canary-"}},
			}}
		})
		mustSucceed(t, c.App(0).Set(ctx, "canary-key", "canary-value"))
		mustSucceed(t, c.Node(0).CustomData().Set(ctx, "canary-custom", []byte("canary")))
		mustSucceed(t, c.Node(0).Admin().PauseRebalancing(ctx, time.Hour, "canary-note"))
		go pprof.Do(ctx, pprof.Labels("user", "canary-label"), func(ctx context.Context) {
			holdArgument(ctx, canaryArgument)
		})
		for _, i := range c.Running() {
			workload.Singleton(c.Node(i), "mail", func(context.Context, clusterkit.FencingToken) error {
				return errors.New("canary-error")
			})
			go keepBusy(ctx, c.Node(i), "canary-hot")
		}
		operator := simulatedClient(t, c)
		operator.Token, operator.TokenInClear = debugToken, true
		awaitOutput(t, &statusCmd{apiClient: operator}, "canary-hot")

		files, summary := unpack(t, outputOf(t, &debugCmd{apiClient: operator, File: "-", Timeout: time.Minute}))
		wantComplete(t, summary, 3)
		wantNoCanary(t, files)
		for file, parts := range map[string][]string{
			"status.json":  {`"uneven_load"`, `"paused"`, `"error": "(withheld)"`, `singleton \"mail\"`},
			topologyFile:   {`"primary_node": "node-`},
			optionsFile:    {`"NodeID": "node-1"`, `"AuthToken": true`, `"GossipKeys": 1`, `"Roles": 1`},
			goroutinesFile: {"holdArgument"},
			metricsFile:    {`table="notes"`},
		} {
			wantContains(t, file, files["2-node-1/"+file], parts...)
		}
		wantOnlyKnownOmissions(t, files)

		// The controls: each canary is present at its source.
		wantResponse(t, operator, "status", "canary-hot", "canary-error", "canary-note", "canary-password")
		wantResponse(t, operator, "cluster", "canary-password")
		wantResponse(t, operator, "health/detailed", "canary-error", "canary-note")
		wantResponse(t, operator, "data", "canary-custom")
		wantResponse(t, operator, "tables/notes/keys", "canary-key", "canary-value")
		shop := operator
		shop.Token = roleToken
		wantResponse(t, shop, "cluster")
		for level, want := range map[int]string{1: "canary-label", 2: fmt.Sprintf("0x%x", canaryArgument)} {
			var profile strings.Builder
			mustSucceed(t, pprof.Lookup("goroutine").WriteTo(&profile, level))
			if !strings.Contains(profile.String(), want) {
				t.Errorf("Go's own profile lacks %q", want)
			}
		}
	})
}

func TestDebug_ListsFailingHooksWithoutTheirErrors(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var isBroken atomic.Bool
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) any {
			node.OnTransition(func(context.Context, clusterkit.Transition) error {
				if isBroken.Load() {
					return errors.New("canary-error")
				}
				return nil
			})
			return nil
		})
		isBroken.Store(true)
		defer isBroken.Store(false)
		c.Kill(2)
		client := simulatedClient(t, c)
		awaitOutput(t, &statusCmd{apiClient: client}, "times on node-0")
		files, _ := unpack(t, outputOf(t, &debugCmd{apiClient: client, File: "-", Timeout: time.Minute}))
		wantContains(t, "the status", files["1-node-0/status.json"], `"unfinished": [`, `"failed": true`)
		wantOnlyKnownOmissions(t, files)
		wantNoCanary(t, files)
	})
}

// emptyBackend is the backend of a store that gets no writes.
type emptyBackend struct{}

func (emptyBackend) Apply(context.Context, []store.Change) error { return nil }
func (emptyBackend) Save(context.Context, int, io.Writer) error  { return nil }
func (emptyBackend) Load(context.Context, int, io.Reader) error  { return nil }
func (emptyBackend) Drop(context.Context, int) error             { return nil }

func TestDebug_HasTheCountersOfAStore(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) *store.Store {
			s, err := store.New(node, emptyBackend{}, store.Options{InDataDir: true})
			mustSucceed(t, err)
			return s
		})
		files, _ := unpack(t, outputOf(t, &debugCmd{apiClient: simulatedClient(t, c), File: "-", Timeout: time.Minute}))
		wantContains(t, "the status", files["1-node-0/status.json"], `"catch_ups": 0`, `"changes": 0`, `"copies": 0`)
		wantOnlyKnownOmissions(t, files)
	})
}

func keepBusy(ctx context.Context, node *clusterkit.ClusterKit, key string) {
	for ticks := time.Tick(time.Second); ctx.Err() == nil; {
		select {
		case <-ticks:
			node.ReportLoad(key, 100_000)
		case <-ctx.Done():
		}
	}
}

func wantResponse(t *testing.T, client apiClient, path string, parts ...string) {
	t.Helper()
	var body json.RawMessage
	mustSucceed(t, client.get(t.Context(), path, nil, &body))
	wantContains(t, path, string(body), parts...)
}

// wantOnlyKnownOmissions finds a new field or label of the API that no list of debug_redact.go has.
func wantOnlyKnownOmissions(t *testing.T, files map[string]string) {
	t.Helper()
	private := wordSet("services error problem problem_lines detail note message advice")
	omission := regexp.MustCompile(`(\w+)(": |=)"` + regexp.QuoteMeta(withheld))
	for name, content := range files {
		for _, match := range omission.FindAllStringSubmatch(content, -1) {
			if field := match[1]; !private[field] {
				private[field] = true // Report it once.
				t.Errorf("%s withholds %q: list it in debug_redact.go if it is public, and otherwise here", name, field)
			}
		}
	}
}

func TestDebug_WorksWithoutAQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, declareNothing)
		command := &debugCmd{apiClient: simulatedClient(t, c), File: "-", Timeout: 20 * time.Second}
		c.Kill(1, 2)
		awaitOutput(t, &failoversCmd{apiClient: command.apiClient}, "no quorum")
		files, summary := unpack(t, outputOf(t, command))
		if summary.Complete || len(summary.Nodes[0].Missing) > 0 || summary.Nodes[2].Missing[allFiles] == "" {
			t.Errorf("got %+v, want all of node-0 and nothing of node-2", summary)
		}
		wantContains(t, "the status", files["1-node-0/status.json"], "no_quorum")
		wantOnlyKnownOmissions(t, files)

		c.Kill(0)
		mustSucceed(t, c.Start(0))
		files, summary = unpack(t, outputOf(t, command))
		if summary.Complete || summary.MembersKnown || summary.Nodes[0].Missing[topologyFile] != "not_ready" {
			t.Errorf("after a restart: got %+v, want no topology", summary)
		}
		for file, want := range map[string]string{
			"health.json": "has not rejoined", optionsFile: "node-0", goroutinesFile: "raft", metricsFile: "raft_term",
		} {
			wantContains(t, file, files["1-node-0/"+file], want)
		}
	})
}

func TestDebug_WaitsOnceForNodesThatHang(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client := simulatedClient(t, clustertest.NewCluster(t, 3, declareNothing))
		command := &debugCmd{apiClient: client, File: "-", Timeout: 20 * time.Second}
		command.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == client.Addr.Base.Host {
				return client.dial(ctx, network, addr)
			}
			silent, _ := net.Pipe()
			return silent, nil
		}
		start := time.Now()
		_, summary := unpack(t, outputOf(t, command))
		took := time.Since(start)
		if took.Truncate(time.Second) != command.Timeout || summary.Nodes[2].Missing[allFiles] != "timeout" {
			t.Errorf("got %+v after %v, want timeouts after %v", summary, took, command.Timeout)
		}
	})
}

// startTwoNodes returns node-1, and the addresses of both nodes.
func startTwoNodes(t *testing.T, configure func(*clusterkit.Options)) (*clusterkit.ClusterKit, []string) {
	t.Helper()
	var nodes []*clusterkit.ClusterKit
	var addrs []string
	for _, id := range []string{"node-1", "node-2"} {
		options := clusterkit.Options{NodeID: id, JoinAddr: strings.Join(addrs, ",")}
		configure(&options)
		node := startNode(t, options, func(node *clusterkit.ClusterKit) { node.Mount(http.NotFoundHandler()) })
		nodes, addrs = append(nodes, node), append(addrs, node.Snapshot().Node(id).IP)
	}
	mustSucceed(t, nodes[0].WaitVersion(t.Context(), nodes[1].Snapshot().Version))
	return nodes[0], addrs
}

func TestDebug_WritesAPrivateFileAsTheLocalOwner(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, addrs := startTwoNodes(t, func(o *clusterkit.Options) { o.DataDir = filepath.Join(dir, o.NodeID) })
	path := filepath.Join(dir, "report.tar.gz")
	for _, want := range []string{"Wrote " + path, "exists"} {
		_, out, stderr := runCLI(t.Context(), "debug", path, "--addr", addrs[0])
		wantContains(t, "the output", out+stderr, want)
	}
	file, err := os.Open(path)
	mustSucceed(t, err)
	defer func() { _ = file.Close() }()
	if isPrivate, err := fsutil.IsPrivate(file); !isPrivate {
		t.Errorf("other users can read the archive: %v", err)
	}
	archive, err := io.ReadAll(file)
	mustSucceed(t, err)
	_, summary := unpack(t, string(archive))
	wantComplete(t, summary, 2)

	// The owner of only one node, as on separate machines, gets what anyone may read from the others.
	_, summary, _ = runDebug(t, "--addr", addrs[0], "--token-file", filepath.Join(dir, "node-1", localauth.TokenFile))
	if missing := summary.Nodes[1].Missing; len(missing) != 2 || missing[optionsFile] != "forbidden" {
		t.Errorf("node-2 lacks %v, want only its options and goroutines", missing)
	}
}

func wantNoArchive(ctx context.Context, t *testing.T, message string, args ...string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "archive")
	code, _, stderr := runCLI(ctx, append([]string{"debug", path}, args...)...)
	wantContains(t, "the error", stderr, message)
	if _, err := os.Stat(path); code != exitFailed || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%v: got exit %d and %v, want a failure and no file", args, code, err)
	}
}

func TestDebug_NeedsAnOperatorOverTLS(t *testing.T) {
	t.Parallel()
	const readerToken, onCallToken = "the-token-of-the-role-reader", "the-token-of-the-role-on-call"
	certificates := certstest.New(t, "node-1", "node-2")
	_, addrs := startTwoNodes(t, func(o *clusterkit.Options) {
		o.Security.TLS = certificates.TLS(o.NodeID, clusterkit.HTTPSMutual)
		o.Security.Roles = []clusterkit.ClientRole{
			{Name: "reader", Tokens: []string{readerToken}, Grants: []clusterkit.Grant{{Table: "*"}}},
			{Name: "on-call", Tokens: []string{onCallToken}, Operate: true},
		}
	})
	ca, cert, key := certificates.Paths("ops")
	args := []string{"--addr", addrs[0], "--ca", ca, "--cert", cert, "--key", key}
	wantNoArchive(t.Context(), t, "needs a token", args...)
	wantNoArchive(t.Context(), t, "may not operate", append(args, "--token", readerToken)...)
	files, summary, _ := runDebug(t, append(args, "--token", onCallToken)...)
	wantComplete(t, summary, 2)
	wantOnlyKnownOmissions(t, files)
}

func TestDebug_FindsTheNodesBehindAPathPrefix(t *testing.T) {
	t.Parallel()
	node, _ := startTwoNodes(t, func(o *clusterkit.Options) { o.Security.AuthToken = debugToken })
	server := httptest.NewServer(http.StripPrefix("/admin", node.Handler()))
	defer server.Close()
	url := "http://user:canary@" + server.Listener.Addr().String() + "/admin"
	files, summary, _ := runDebug(t, "--addr", url, "--token", debugToken)
	wantComplete(t, summary, 2)
	wantNoCanary(t, files)
}

// startDebugSource starts a fake node whose topology has the node "peer". self is the address that it advertises,
// or "" for its own.
func startDebugSource(t *testing.T, self, peer, peerStatus string) string {
	t.Helper()
	const id = "node.1 " // not safe as a file name
	return startFakeNode(t, map[string]http.HandlerFunc{
		"/": respondWithJSON(`{"node_id":"` + id + `","new_field":"canary","new_map":{"canary":1},
			"problems":[{"kind":"new","message":"canary"}]}`),
		"/metrics": respondWith(200, "text/plain", "canary_total 1\n"+`clusterkit_up{new="\",canary",node="a"} 1`),
		"/cluster": func(w http.ResponseWriter, r *http.Request) {
			const format = `{"format":1,"cluster":{"id":"c",
				"nodes":[{"id":%q,"ip":%q},{"id":"peer","ip":%q,"status":%q}]}}`
			respondWithJSON(fmt.Sprintf(format, id, cmp.Or(self, r.Host), peer, peerStatus))(w, r)
		},
	})
}

func TestDebug_SendsTheTokenOnlyToTrustedAddresses(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		advertised, peerID string
		status             string
		isNamed, getsToken bool
		want               string
	}{
		"a member":          {"", "peer", "active", false, true, "rejected Bearer " + debugToken},
		"a down member":     {"", "peer", "down", false, false, "its status is down: add --nodes"},
		"perhaps down":      {"", "peer", "unknown", false, false, "its status is unknown: add --nodes"},
		"down, but named":   {"", "peer", "down", true, true, "rejected Bearer " + debugToken},
		"another node":      {"", "other", "active", false, false, "another node responds"},
		"another server":    {"", "", "active", false, false, "peer: lacks everything"},
		"behind a tunnel":   {"127.0.0.1:1", "peer", "active", false, false, "add --nodes"},
		"named by the user": {"127.0.0.1:1", "peer", "active", true, true, "rejected Bearer " + debugToken},
	} {
		var gotToken atomic.Bool
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			header := r.Header.Get("Authorization")
			gotToken.CompareAndSwap(false, header != "")
			if (r.URL.Path == "/health" || r.URL.Path == "/identity") && tc.peerID != "" {
				matches := r.URL.Query().Get("node") == tc.peerID
				respondWithJSON(fmt.Sprintf(`{"node_id":%q,"match":%t}`, tc.peerID, matches))(w, r)
				return
			}
			body := `{"error":{"code":"unauthorized","message":"rejected ` + header + `"}}`
			respondWith(http.StatusUnauthorized, "application/json", body)(w, r)
		}))
		t.Cleanup(server.Close)
		peer := server.Listener.Addr().String()
		args := []string{"--addr", startDebugSource(t, tc.advertised, peer, tc.status), "--token", debugToken}
		if tc.isNamed {
			args = append(args, "--nodes", peer+","+peer)
		}
		files, summary, stderr := runDebug(t, args...)
		if gotToken.Load() != tc.getsToken || len(summary.Nodes) != 2 {
			t.Errorf("%s: got the token: %t, want %t; summary: %+v", name, gotToken.Load(), tc.getsToken, summary)
		}
		wantContains(t, name, stderr, tc.want)
		wantContains(t, "the metrics", files["1-node_1_/"+metricsFile], `{new="(withheld)",node="a"}`)
		wantNoCanary(t, files)
	}
}

func TestDebug_LeavesNoFileWhenInterrupted(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	interrupt := func(http.ResponseWriter, *http.Request) { cancel() }
	peer := startFakeNode(t, map[string]http.HandlerFunc{"/identity": interrupt})
	wantNoArchive(ctx, t, "unfinished", "--addr", startDebugSource(t, "", peer, "active"))
}

func TestDebug_DoesNotMixTheNodesOfALoadBalancer(t *testing.T) {
	t.Parallel()
	wantNoArchive(t.Context(), t, "load balancer", "--addr", startFakeNode(t, map[string]http.HandlerFunc{
		"/": respondWithJSON(`{"node_id":"a"}`), "/health/detailed": respondWithJSON(`{"node_id":"b"}`),
	}))
}
