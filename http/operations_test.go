package http

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// recordingOperator is an Operator that records a description of its last call, and returns err.
type recordingOperator struct {
	lastCall string
	err      error
}

func (o *recordingOperator) record(format string, args ...any) error {
	o.lastCall = fmt.Sprintf(format, args...)
	return o.err
}

func (o *recordingOperator) Operate(_ context.Context, cmds ...fsm.Command) error {
	if len(cmds) != 1 {
		return o.record("rebalance")
	}
	switch c := cmds[0].(type) {
	case fsm.SetIntent:
		return o.record("intent %s %q", c.Node, c.Intent)
	case fsm.SetWeight:
		return o.record("weight %s %d", c.Node, c.Weight)
	case fsm.Configure:
		return o.record("configure %v %d %d", c.Settings.HealAfter, c.Settings.MaxVoters, c.Settings.ReplicationFactor)
	case fsm.ExpectRestart:
		return o.record("restart %s %v", c.Node, c.TTL)
	case fsm.RemoveNode:
		return o.record("remove %s %v", c.Node, c.Force)
	case fsm.PauseMoves:
		return o.record("pause %v %s", c.Pause.TTL, c.Pause.Note)
	case fsm.RaiseClusterVersion:
		return o.record("raise %d", c.To)
	case fsm.ResumeMoves:
		return o.record("resume")
	case fsm.PutData:
		return o.record("put %s %d", c.Key, len(c.Value))
	case fsm.DeleteData:
		return o.record("delete %s", c.Key)
	}
	return o.record("%T", cmds[0])
}
func (o *recordingOperator) SplitPartitions(_ context.Context, n int) error {
	return o.record("split %d", n)
}
func (o *recordingOperator) MovePartition(_ context.Context, p, from, to string) error {
	return o.record("move %s %q %s", p, from, to)
}
func (o *recordingOperator) UnpinPartition(_ context.Context, p string) error {
	return o.record("unpin %s", p)
}
func (o *recordingOperator) ResetReplica(_ context.Context, p, node string) error {
	return o.record("reset %s %s", p, node)
}
func (o *recordingOperator) PromoteReplica(_ context.Context, node string, partitions ...string) error {
	return o.record("promote %s %v", node, partitions)
}
func (o *recordingOperator) Preview(s topology.Scenario) (topology.Preview, error) {
	return topology.Preview{Copies: 3, Moves: []topology.PlannedMove{{Partition: "partition-0", To: "n"}}},
		o.record("plan %v %v %v", s.Add, s.Remove, s.Weights)
}
func (o *recordingOperator) SafeToStop(node string) topology.StopCheck {
	return topology.StopCheck{Node: node, Reasons: []string{"no quorum"}}
}
func newHandlerWithOperator(o Operator) *Handler {
	f := newFakeNode()
	f.Operator = o
	return New(Config{Names: allowedTestHosts, Node: f, Started: time.Now(), Access: Access{AllowAnyone: true}})
}

// post sends a JSON POST request from loopback. header alternates names and values.
func post(h *Handler, path, body string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPost, path, strings.NewReader(body))
	r.RemoteAddr, r.Host = "127.0.0.1:40000", "localhost:8080"
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func TestOperations_CallOperator(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ path, body, wantCall string }{
		{"/nodes/node-1/cordon", "", `intent node-1 "cordon"`},
		{"/nodes/node-1/uncordon", "{}", `intent node-1 ""`},
		{"/nodes/node-1/drain", "", `intent node-1 "drain"`},
		{"/nodes/node-1/leave", "", `intent node-1 "leave"`},
		{"/nodes/node-1/remove", `{"force":true}`, "remove node-1 true"},
		{"/nodes/node-1/remove", "", "remove node-1 false"},
		{"/nodes/node-1/restart-intent", `{"ttl":"2m"}`, "restart node-1 2m0s"},
		{"/nodes/node-1/weight", `{"weight":3}`, "weight node-1 3"},
		{"/nodes/node-1/weight", `{"weight":0}`, "weight node-1 0"},
		{"/settings", `{"heal_after_seconds":600,"max_voters":3}`, "configure 10m0s 3 0"},
		{"/settings", `{"replication_factor":5}`, "configure 0s 0 5"},
		{"/partitions/partition-0/move", `{"to":"node-2"}`, `move partition-0 "" node-2`},
		{"/partitions/partition-0/move", `{"from":"node-1","to":"node-2"}`, `move partition-0 "node-1" node-2`},
		{"/partitions/partition-0/unpin", ``, "unpin partition-0"},
		{"/partitions/partition-0/reset", `{"node":"node-2"}`, "reset partition-0 node-2"},
		{"/partitions/promote", `{"node":"node-2"}`, "promote node-2 []"},
		{"/partitions/promote", `{"node":"node-2","partitions":["partition-0"]}`, "promote node-2 [partition-0]"},
		{"/partitions/split", `{"count":4}`, "split 4"},
		{"/upgrade", `{"cluster_version":2}`, "raise 2"},
		{"/rebalance", "", "rebalance"},
		{"/rebalance/pause", `{"ttl":"10m","reason":"new switch"}`, "pause 10m0s new switch"},
		{"/rebalance/pause", "", "pause 0s "},
		{"/rebalance/resume", "", "resume"},
		{"/data/delete?key=k", "", "delete k"},
	} {
		o := &recordingOperator{}
		w := post(newHandlerWithOperator(o), tc.path, tc.body)
		if w.Code != http.StatusOK || o.lastCall != tc.wantCall || !strings.Contains(w.Body.String(), `"version":`) {
			t.Errorf("POST %s %s: got %d %s and call %q, want 200 and call %q",
				tc.path, tc.body, w.Code, w.Body, o.lastCall, tc.wantCall)
		}
		w = do(newHandlerWithOperator(o), "PUT", strings.Split(tc.path, "?")[0], "")
		if w.Code != http.StatusMethodNotAllowed || !strings.Contains(w.Header().Get("Allow"), "POST") {
			t.Errorf("PUT %s: got %d, Allow %s; want 405, Allow POST", tc.path, w.Code, w.Header().Get("Allow"))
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
		{"/nodes/node-1/weight", "", 400, "the field weight is required"},
		{"/settings", `{"copy_timeout_seconds":0.1}`, 400, "CopyTimeout 100ms: use a second or more"},
		{"/settings", `{"max_voters":4}`, 400, "MaxVoters 4: use an odd number"},
		{"/settings", `{"replication_factor":17}`, 400, "ReplicationFactor 17: use 1 to 16"},
		{"/nodes/node-1/weight", `{"weight":"3"}`, 400, "the field weight must be an integer, but is a JSON string"},
		{"/partitions/promote", `{"partitions":1}`, 400, "the field partitions must be an array"},
		{"/settings", `{"copy_timeout_seconds":[]}`, 400, "must be a number, but is a JSON array"},
		{"/nodes/node-1/weight", `{"wieght":3}`, 400, "wieght"},
		{"/nodes/node-1/weight", `{"weight":3}{}`, 400, "after top-level value"},
		{"/nodes/node-1/weight", `{"weight":3,"weight":4}`, 400, "duplicate"},
		{"/nodes/node-1/weight", `{"weight":3,"Weight":4}`, 400, "duplicate"},
		{"/rebalance/plan", `{"add":[{"id":"a","zone":"z` + "\xfc" + `rich"}]}`, 400, "UTF-8"},
		{"/nodes/node-1/weight", `[`, 400, "invalid JSON body"},
		{"/nodes/node-1/cordon", `{"why":1}`, 400, "why"},
		{"/upgrade", "", 400, "the field cluster_version is required"},
		{"/nodes/node-1/restart-intent", `{}`, 400, "the field ttl is required"},
		{"/nodes/node-1/restart-intent", `{"ttl":"-1s"}`, 400, "use a duration"},
		{"/nodes/node-1/restart-intent", `{"ttl":"soon"}`, 400, "use a duration"},
		{"/partitions/partition-0/move", `{}`, 400, "the field to is required"},
		{"/partitions/partition-0/reset", `{}`, 400, "the field node is required"},
		{"/partitions/promote", `{}`, 400, "the field node is required"},
		{"/partitions/split", `{}`, 400, "the field count is required"},
		{"/rebalance/pause", `{"ttl":5}`, 400, "the field ttl must be a string"},
		{"/rebalance/pause", `{"reason":"` + strings.Repeat("x", MaxJSON) + `"}`, 413, "more than"},
		{"/data", "", 400, "the parameter key is missing"},
		{"/data?key=k", strings.Repeat("x", topology.MaxDataValue+1), 413, "more than"},
		{"/rebalance?now=1", "", 400, "unknown"},
	} {
		o := &recordingOperator{}
		w := post(newHandlerWithOperator(o), tc.path, tc.body)
		if w.Code != tc.status || !strings.Contains(w.Body.String(), tc.want) || o.lastCall != "" {
			t.Errorf("POST %s %.40s: got %d %s and call %q; want %d %s and no call",
				tc.path, tc.body, w.Code, w.Body, o.lastCall, tc.status, tc.want)
		}
	}
	o := &recordingOperator{}
	w := post(newHandlerWithOperator(o), "/rebalance/pause", "{}", "Content-Type", "text/plain")
	if w.Code != http.StatusUnsupportedMediaType || o.lastCall != "" {
		t.Errorf("text/plain: got %d, want 415", w.Code)
	}
	w = post(newHandlerWithOperator(o), "/rebalance", "", "Sec-Fetch-Site", "cross-site")
	if w.Code != http.StatusForbidden || o.lastCall != "" {
		t.Errorf("cross-site request: got %d, want 403", w.Code)
	}
}

func TestOperations_MapErrorsToStatus(t *testing.T) {
	t.Parallel()
	for err, status := range map[error]int{
		topology.ErrNotFound: 404, topology.ErrInvalid: 400, topology.ErrConflict: 409, topology.ErrUnavailable: 503,
		topology.ErrUnknown: 504, errors.New("a bug"): 500,
	} {
		o := &recordingOperator{err: fmt.Errorf("%w: because", err)}
		w := post(newHandlerWithOperator(o), "/rebalance/resume", "")
		if w.Code != status || !strings.Contains(w.Body.String(), "because") {
			t.Errorf("%v: got %d %s, want %d with the error text", err, w.Code, w.Body, status)
		}
	}
}

func TestOperations_ReadOnlyEndpoints(t *testing.T) {
	t.Parallel()
	h := newHandlerWithOperator(&recordingOperator{})
	for path, want := range map[string]string{
		"/nodes/node-1":              `"intent":""`,
		"/nodes/node-1/drain":        `"done":false`,
		"/nodes/node-1/safe-to-stop": `"reasons":["no quorum"]`,
		"/rebalance":                 `"pause":null`,
		"/data":                      `"count":0`,
	} {
		if w := get(h, path); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), want) {
			t.Errorf("GET %s: got %d %s, want 200 with %s", path, w.Code, w.Body, want)
		}
	}
	for _, path := range []string{
		"/nodes/unknown", "/nodes/unknown/drain", "/nodes/unknown/safe-to-stop", "/data?key=none",
	} {
		wantError(t, path, get(h, path), 404, codeNotFound)
	}
	w := post(h, "/rebalance/plan", `{"add":[{"id":"n","weight":2}],"remove":["node-1"],"weights":{"node-2":3}}`)
	if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), `"copies":3`) ||
		!strings.Contains(w.Body.String(), `"stage":"planned"`) {
		t.Errorf("plan: got %d %s, want 200 with 3 copies and a planned move", w.Code, w.Body)
	}
}

func TestLongPoll_StatusCodes(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := newTestHandler(f)
	version := f.Topology().Version
	if w := get(h, fmt.Sprintf("/cluster?version=%d&wait=30s", version-1)); w.Code != http.StatusOK {
		t.Errorf("an old version: got %d %s, want 200", w.Code, w.Body)
	}
	w := get(h, fmt.Sprintf("/cluster?version=%d", version))
	if w.Code != http.StatusNotModified || w.Header().Get("ETag") == "" {
		t.Errorf("current version without wait: got %d, want 304 with an ETag", w.Code)
	}
	h.Close()
	if w := get(h, fmt.Sprintf("/cluster?version=%d&wait=60s", version)); w.Code != http.StatusNotModified {
		t.Errorf("after Close: got %d, want 304", w.Code)
	}
	for _, q := range []string{"version=x", "wait=5s", "version=1&wait=2h", "version=1&wait=soon"} {
		wantError(t, q, get(h, "/cluster?"+q), 400, codeInvalidParam)
	}
}
