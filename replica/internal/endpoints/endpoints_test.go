package endpoints

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// fakeNode has a topology, and what the handler reads to register its metrics.
type fakeNode struct{ ckhttp.Node }

func (fakeNode) ID() string                             { return "a" }
func (fakeNode) Observations() health.Observations      { return health.Observations{NoQuorum: true} }
func (fakeNode) Ready() []ckhttp.Check                  { return nil }
func (fakeNode) Certificates() map[string]time.Duration { return nil }
func (fakeNode) Lease() ckhttp.Lease                    { return ckhttp.Lease{Valid: true} }
func (fakeNode) Hooks() fsm.HookStats                   { return fsm.HookStats{} }
func (fakeNode) DroppedLogRecords() uint64              { return 0 }
func (fakeNode) WorkloadStats() []ckhttp.WorkloadStats  { return nil }
func (fakeNode) Consensus() fsm.RaftStatus              { return fsm.RaftStatus{} }
func (fakeNode) Conflicts() []string                    { return nil }
func (fakeNode) Failovers() *failover.Recorder          { return failover.NewRecorder() }
func (fakeNode) CollectStores(chan<- prometheus.Metric) {}

func (fakeNode) Topology() *topology.Topology {
	return &topology.Topology{ClusterID: "c", Nodes: []*topology.Node{
		{ID: "a", State: topology.NodeActive}, {ID: "b", State: topology.NodeActive},
		{ID: "impaired", State: topology.NodeActive, Impairment: topology.ImpairmentDiskFull},
	}}
}

// fakeTables records the last operation, and returns fixed results.
type fakeTables struct {
	Tables
	lastCall  string
	keys      func(w http.ResponseWriter, r *http.Request, table string)
	chunk     json.RawMessage
	report    tableapi.TableReport
	reportErr error
}

func (f *fakeTables) record(format string, args ...any) error {
	f.lastCall = fmt.Sprintf(format, args...)
	return nil
}

func (f *fakeTables) AlterTable(_ context.Context, cmd fsm.AlterTable) error {
	encoded, _ := json.Marshal(cmd)
	return f.record("alter %s", encoded)
}

func (f *fakeTables) DropTable(_ context.Context, cmd fsm.DropTable) error {
	return f.record("drop %s %d", cmd.Name, cmd.Created)
}

func (f *fakeTables) OperateMachine(_ context.Context, op tableapi.MachineOperation) error {
	encoded, _ := json.Marshal(op)
	return f.record("%s %s %s", op.Action, op.Machine, encoded)
}

func (f *fakeTables) ServeKeys(w http.ResponseWriter, r *http.Request, table string) error {
	f.keys(w, r, table)
	return nil
}

func (f *fakeTables) ServeCopy(_ http.ResponseWriter, _ *http.Request, from, to string) error {
	return f.record("copy %s %s", from, to)
}

func (f *fakeTables) ServeImport(_ http.ResponseWriter, _ *http.Request, table string) error {
	return f.record("import into %s", table)
}

func (f *fakeTables) TableReport(context.Context) (tableapi.TableReport, error) {
	return f.report, f.reportErr
}

func (f *fakeTables) Export(context.Context, string) (json.RawMessage, string, error) {
	return f.chunk, "", nil
}

func (f *fakeTables) Import(context.Context, json.RawMessage) error { return f.record("import") }

func (f *fakeTables) Revert(context.Context, json.RawMessage) (json.RawMessage, error) {
	return json.RawMessage("{}"), f.record("revert")
}

var anyone = ckhttp.Access{AllowAnyone: true}

func newHandler(tables Tables, a ckhttp.Access) *ckhttp.Handler {
	h := ckhttp.New(ckhttp.Config{Names: []string{"example.com"}, Node: fakeNode{}, Access: a})
	Register(h, "node-1", tables)
	return h
}

// newKeysHandler returns a handler whose tables respond with a description of the request.
func newKeysHandler(a ckhttp.Access) *ckhttp.Handler {
	return newHandler(&fakeTables{keys: func(w http.ResponseWriter, r *http.Request, table string) {
		body, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprintf(w, "served %s %s %d %d", r.Method, table, len(r.URL.Query().Get("key")), len(body))
	}}, a)
}

// do serves a request. header alternates names and values.
func do(h http.Handler, method, target, body string, header ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, target, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/json")
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	h.ServeHTTP(w, r)
	return w
}

func get(h http.Handler, target string, header ...string) *httptest.ResponseRecorder {
	return do(h, http.MethodGet, target, "", header...)
}

func wantError(t *testing.T, what string, w *httptest.ResponseRecorder, status int, code string) {
	t.Helper()
	if w.Code != status || !strings.HasPrefix(w.Body.String(), `{"error":{"code":"`+code+`"`) {
		t.Errorf("%s: got %d %.200s, want %d %s", what, w.Code, w.Body, status, code)
	}
}

func TestOperations_CallTheTables(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ path, body, wantCall string }{
		{"/tables/t/alter", `{"ttl":"0s","primary_only":false}`, `alter {"Name":"t","TTL":0,"PrimaryOnly":false}`},
		{"/tables/%2E%2E/alter", `{"wall_clock_ttl":true}`, `alter {"Name":"..","WallClockTTL":true}`},
		{"/tables/t/alter", `{"reset_format":true}`, `alter {"Name":"t","ResetFormat":true}`},
		{"/tables/a%2F%2Fb/drop", `{"created":7}`, "drop a//b 7"},
		{"/tables/kv/skip", `{"partition":"partition-4","index":"1798593965112108867","accept_loss":true}`,
			`skip kv {"partition":"partition-4","index":"1798593965112108867","accept_loss":true}`},
		{"/tables/kv/repair", `{"from":"n"}`, `repair kv {"from":"n"}`},
	} {
		tables := &fakeTables{}
		h := newHandler(tables, anyone)
		for _, method := range []string{"GET", "HEAD", "PUT", "DELETE", "PATCH"} {
			w := do(h, method, tc.path, tc.body, "X-Http-Method-Override", "POST")
			if w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "POST" || tables.lastCall != "" {
				t.Errorf("%s %s: got %d %v, want 405 with Allow: POST", method, tc.path, w.Code, w.Header())
			}
		}
		w := do(h, "POST", tc.path, tc.body)
		if w.Code != http.StatusOK || tables.lastCall != tc.wantCall || !strings.Contains(w.Body.String(), "version") {
			t.Errorf("%+v: got %d %s and the call %q", tc, w.Code, w.Body, tables.lastCall)
		}
	}
}

func TestOperations_RejectInvalidRequests(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		path, body string
		status     int
		want       string
	}{
		{"/tables/t/alter", "", 400, "one of the fields"},
		{"/tables/t/alter", `{"ttl":"-1s"}`, 400, "use a duration"},
		{"/tables/t%2Fdrop", "", 405, "method not allowed"},
		{"/tables/" + strings.Repeat("t", 16<<10) + "/drop", "", 414, "send at most"},
		{"/tables/t/../u/drop", "", 404, "no such endpoint"},
		{"/backup", `{"store":"other"}`, 400, "can be restored"},
		{"/backup", `{"store":"other","data":{}}`, 400, "can be restored"},
		{"/backup", `{"store":"replica","typo":1,"data":{}}`, 400, "typo"},
		{"/backup", `{"store":"replica","data":{}}` + strings.Repeat(" ", 8<<20), 413, "more than"},
	} {
		tables := &fakeTables{}
		w := do(newHandler(tables, anyone), "POST", tc.path, tc.body)
		if w.Code != tc.status || !strings.Contains(w.Body.String(), tc.want) || tables.lastCall != "" {
			t.Errorf("POST %.40s %s: got %d %s and the call %q", tc.path, tc.body, w.Code, w.Body, tables.lastCall)
		}
	}
}

func TestKeys_RequireAuthorizationEvenIfReadsAreOpen(t *testing.T) {
	t.Parallel()
	for _, access := range []ckhttp.Access{{}, {Authorize: ckhttp.BearerTokens("secret")}} {
		h := newKeysHandler(access)
		for _, method := range []string{"GET", "HEAD", "PUT", "DELETE", "POST"} {
			for _, target := range []string{"/tables/t/keys", "/tables/t/keys?key=k", "/tables/a%2Fb/keys?prefix=k"} {
				for _, headers := range [][]string{nil, {"Authorization", "Bearer wrong"}} {
					if w := do(h, method, target, "", headers...); w.Code < 400 {
						t.Errorf("%s %s with %q: got %d %s, want a refusal", method, target, headers, w.Code, w.Body)
					}
				}
			}
		}
	}
}

func TestKeys_PassNamesKeysAndBodiesUnchanged(t *testing.T) {
	t.Parallel()
	h := newKeysHandler(ckhttp.Access{Authorize: ckhttp.BearerTokens("secret")})
	longest := "/tables/" + strings.Repeat("%3F", 128) + "/keys?key=" + strings.Repeat("%FF", 4096)
	for _, tc := range []struct{ method, target, body, want string }{
		{"GET", "/tables/carts/keys?key=a/../b", "", "served GET carts 6 0"},
		{"DELETE", "/tables/a%2F%2Fb/keys", "", "served DELETE a//b 0 0"},
		{"GET", "/tables/%2E%2E/keys", "", "served GET .. 0 0"},
		{"GET", longest, "", "served GET " + strings.Repeat("?", 128) + " 4096 0"},
		{"PUT", "/tables/carts/keys?key=k", strings.Repeat("x", 1<<20), "served PUT carts 1 1048576"},
	} {
		if w := do(h, tc.method, tc.target, tc.body, "Authorization", "Bearer secret"); w.Body.String() != tc.want {
			t.Errorf("%s %.80s: got %d %s, want %s", tc.method, tc.target, w.Code, w.Body, tc.want)
		}
	}
	wantError(t, "unclean path", get(h, "/tables/../keys", "Authorization", "Bearer secret"), 404, "not_found")
}

func TestKeys_CloseEndsWatches(t *testing.T) {
	t.Parallel()
	tables := &fakeTables{}
	h := newHandler(tables, anyone)
	tables.keys = func(_ http.ResponseWriter, r *http.Request, _ string) {
		h.Close()
		<-r.Context().Done()
	}
	get(h, "/tables/t/keys?watch=true")
	wantError(t, "watch after Close", get(h, "/tables/t/keys?watch=true"), 503, "not_ready")
}

func (f *fakeTables) Verify(
	_ context.Context, progress func(tableapi.VerifyReport),
) (tableapi.VerifyReport, error) {
	progress(tableapi.VerifyReport{Partitions: 1, Findings: []tableapi.Finding{}})
	finding := tableapi.Finding{Kind: tableapi.FindingOutvoted, Node: "a", Detail: "differs", Repaired: true}
	return tableapi.VerifyReport{
		Done: true, Partitions: 1, Finished: 1, Bytes: 9, Findings: []tableapi.Finding{finding},
	}, nil
}

func TestVerify_StreamsReports(t *testing.T) {
	t.Parallel()
	h := newHandler(&fakeTables{}, anyone)
	w := do(h, http.MethodPost, "/verify", "")
	const want = `{"done":false,"partitions":1,"finished":0,"bytes":0,"findings":[]}
{"done":true,"partitions":1,"finished":1,"bytes":9,"findings":[{"kind":"outvoted","partition":0,"node":"a","detail":"differs","repaired":true}]}` + "\n"
	if w.Body.String() != want || !w.Flushed {
		t.Errorf("got %d %s (flushed: %v), want %s", w.Code, w.Body, w.Flushed, want)
	}
}

func TestBackup_CountsTowardByteLimit(t *testing.T) {
	t.Parallel()
	admin := access.Role{Name: "admin", Operate: true, Grants: []access.Grant{{Table: access.Any, Write: true}}}
	policy := access.NewPolicy([]access.Role{admin}, access.Limits{}, access.Limits{})
	certificate := func(*http.Request) (access.Identity, bool) { return access.Identity{Role: "admin"}, true }
	h := newHandler(&fakeTables{}, ckhttp.Access{Policy: policy, Certificate: certificate})
	bodies := map[string]string{"/backup/export": `{}`, "/backup": `{"store":"replica"}`}
	client, err := policy.Client(access.Identity{Role: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	const otherRequests = (256 - 8) << 20
	client.Charge(access.Bytes, otherRequests)
	for path, body := range bodies {
		w := do(h, "POST", path, body)
		if held := client.Used(access.Bytes) - otherRequests; w.Code != http.StatusOK || held != 0 {
			t.Errorf("%s: got status %d and %d held bytes, want 200 and none", path, w.Code, held)
		}
		w = do(h, "POST", path, `{"`+strings.Repeat("x", 64<<10)+`":1}`)
		if w.Code != http.StatusBadRequest || w.Body.Len() > 9<<10 {
			t.Errorf("%s: got status %d with %d bytes, want 400 with a short message", path, w.Code, w.Body.Len())
		}
		client.Charge(access.Bytes, 1)
		w = do(h, "POST", path, body)
		wantError(t, path, w, http.StatusTooManyRequests, "overloaded")
		client.Release(access.Bytes, 1)
	}
}

func TestExport_RefusesAChunkThatIsTooLargeToRestore(t *testing.T) {
	t.Parallel()
	const largest = maxBackupChunkBytes - len(`{"store":"replica","revision":1099511627776,"data":""}`+"\n")
	for size, status := range map[int]int{largest: http.StatusOK, largest + 1: http.StatusInternalServerError} {
		h := newHandler(&fakeTables{chunk: []byte(`"` + strings.Repeat("x", size) + `"`)}, anyone)
		if w := do(h, "POST", "/backup/export", ""); w.Code != status {
			t.Errorf("%d bytes: got %d %.200s, want %d", size, w.Code, w.Body, status)
		}
	}
}

func TestExport_RefusesANodeThatOnlyForwards(t *testing.T) {
	t.Parallel()
	h := ckhttp.New(ckhttp.Config{Names: []string{"example.com"}, Node: fakeNode{}, Access: anyone, ForwardOnly: true})
	Register(h, "node-1", &fakeTables{})
	wantError(t, "export", do(h, "POST", "/backup/export", ""), http.StatusBadRequest, "invalid_parameter")
}

func TestStatus_WarnsOfWhatTheNodesReport(t *testing.T) {
	t.Parallel()
	nodes := []tableapi.NodeStats{{ID: "a", Stalled: true}, {ID: "b", Full: true}, {ID: "impaired", Full: true}}
	missing := []tableapi.MissingNode{{ID: "b", Error: "timeout"}, {ID: "removed"}}
	for _, tc := range []struct {
		want, text string
		tables     fakeTables
	}{
		{"", "", fakeTables{report: tableapi.TableReport{Nodes: []tableapi.NodeStats{{ID: "a"}}}}},
		{"slow@a storage_full@b", "writes on a wait", fakeTables{report: tableapi.TableReport{Nodes: nodes}}},
		{"not_reporting@b", "timeout", fakeTables{report: tableapi.TableReport{Unreachable: missing}}},
		{"not_reporting@", "stopped", fakeTables{reportErr: errors.New("stopped")}},
	} {
		var status httpjson.TableStatus
		problems := server{handler: newHandler(&tc.tables, anyone), tables: &tc.tables}.status(t.Context(), &status)
		var got []string
		for _, p := range problems {
			got = append(got, string(p.Kind)+"@"+p.Subject.Node)
			if p.Severity != public.SeverityWarning || p.Advice == "" {
				t.Errorf("got %#v, want a warning with advice", p)
			}
		}
		hasText := strings.Contains(fmt.Sprint(problems), tc.text)
		if strings.Join(got, " ") != tc.want || !hasText || (status.Tables == nil) != (tc.tables.reportErr != nil) {
			t.Errorf("got %v and %+v, want %s with %q", problems, status, tc.want, tc.text)
		}
	}
}

// FuzzOperations checks that no body causes an internal error, and that a refused one does not reach the tables.
func FuzzOperations(f *testing.F) {
	for _, body := range []string{"", `{`, `{"ttl":"2h"}`, `{"index":"7"}`, `{"store":"replica","data":{}}`} {
		f.Add(body)
	}
	tables := &fakeTables{}
	h := newHandler(tables, anyone)
	f.Fuzz(func(t *testing.T, body string) {
		for _, path := range []string{
			"/tables/t/alter", "/tables/t/drop", "/tables/t/skip", "/verify", "/backup", "/backup/export",
		} {
			tables.lastCall = ""
			if w := do(h, "POST", path, body); w.Code >= 500 || (w.Code >= 400 && tables.lastCall != "") {
				t.Errorf("%s: got %d %s and the call %q", path, w.Code, w.Body, tables.lastCall)
			}
		}
	})
}

// viewOfTables is what node "a" sees of a cluster whose tables are on node "b".
type viewOfTables struct{ attach.View }

func (viewOfTables) ID() string { return "a" }

func (viewOfTables) Topology() *topology.Topology {
	return &topology.Topology{Nodes: []*topology.Node{{ID: "b", State: topology.NodeActive, HasTables: true}}}
}

func TestWithoutTables_RefusesABackupThatWouldOmitThem(t *testing.T) {
	t.Parallel()
	h := ckhttp.New(ckhttp.Config{Names: []string{"example.com"}, Node: fakeNode{}, Access: anyone})
	h.Extend(attach.WithoutTables(h, viewOfTables{}))
	wantError(t, "export", do(h, http.MethodPost, "/backup/export", "{}"), http.StatusNotFound, "no_tables")
}

// nodeWithoutQuorum may have restarted alone, from a snapshot that is older than the cluster's first table.
type nodeWithoutQuorum struct{ fakeNode }

func (nodeWithoutQuorum) Lease() ckhttp.Lease { return ckhttp.Lease{} }

func TestExport_BeginsOnlyWithAQuorum(t *testing.T) {
	t.Parallel()
	h := ckhttp.New(ckhttp.Config{Names: []string{"example.com"}, Node: nodeWithoutQuorum{}, Access: anyone})
	h.Extend(attach.WithoutTables(h, viewOfTables{}))
	wantError(t, "without tables", do(h, "POST", "/backup/export", "{}"), http.StatusServiceUnavailable, "no_leader")
	Register(h, "node-1", &fakeTables{})
	wantError(t, "with tables", do(h, "POST", "/backup/export", "{}"), http.StatusServiceUnavailable, "no_leader")
	if w := do(h, "POST", "/backup/export", `{"from":"second"}`); w.Code != http.StatusOK {
		t.Errorf("a later chunk: got %d %s", w.Code, w.Body)
	}
}
