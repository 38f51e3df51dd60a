package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

type testUser struct {
	Name   string  `json:"name"`
	Visits uint64  `json:"visits"`
	Score  float64 `json:"score,omitempty"`
	Hash   string  `json:"-" cbor:"hash"`
}

// tableNode is a real node with a table of each kind of value.
type tableNode struct {
	dataDir string
	t       *testing.T
	ctx     context.Context
	addr    string
	kit     *clusterkit.ClusterKit
	users   *replica.Table[testUser]
	notes   *replica.Table[string]
	files   *replica.Table[[]byte]
}

func startTableNode(t *testing.T) *tableNode {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	n := &tableNode{t: t, ctx: ctx, dataDir: t.TempDir()}
	options := clusterkit.Options{NodeID: "node-1", Config: &clusterkit.Config{PartitionCount: 4, ReplicationFactor: 1}}
	options.DataDir = n.dataDir
	ck := startNode(t, options, func(ck *clusterkit.ClusterKit) {
		tableOptions := replica.Options{Timeout: 30 * time.Second}
		n.users = replica.New[testUser](ck, "users", tableOptions)
		n.notes = replica.New[string](ck, "team/notes.v1", tableOptions)
		n.files = replica.New[[]byte](ck, "files", tableOptions)
	})
	n.kit = ck
	n.addr = ck.Snapshot().Node("node-1").IP
	n.must(ck.WaitReady(ctx))
	return n
}

func (n *tableNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// run runs "clusterkit table" with the arguments in line, and checks its exit code and a part of its output.
func (n *tableNode) run(wantCode int, want, line string) (stdout string) {
	n.t.Helper()
	args := slices.Concat([]string{"table"}, strings.Fields(line), []string{"--addr", n.addr})
	code, stdout, stderr := runCLI(n.ctx, args...)
	if code != wantCode || !strings.Contains(stdout+stderr, want) {
		n.t.Errorf("%s: got exit %d and %.500q, want exit %d and %q", line, code, stdout+stderr, wantCode, want)
	}
	if strings.ContainsAny(stdout+stderr, "\x1b\u009b") && !strings.Contains(line, "--raw") {
		n.t.Errorf("%s: the output has an escape sequence: %q", line, stdout+stderr)
	}
	return stdout
}

func TestTable_CommandsOnRealNode(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	checkPut(n)
	checkValueTypes(n)
	checkScanAndDelete(n)
	checkWatch(n)
	checkKeyLookup(n)
	checkAlter(n)
	checkDrop(n)
}

// checkKeyLookup compares "clusterkit key" with the partitions that the table and GetPartition select.
func checkKeyLookup(n *tableNode) {
	for i := range 8 {
		key := fmt.Sprint("{acme}/", i)
		inTable, err := n.notes.Partition(key)
		n.must(err)
		wholeKey, err := n.kit.GetPartition(key)
		n.must(err)

		_, stdout, stderr := runCLI(n.ctx, "key", key, "--table", n.notes.Name(), "--addr", n.addr)
		wantContains(n.t, "key --table", stdout+stderr, fmt.Sprintf("partition-%d (", inTable), `"acme"`)

		_, stdout, stderr = runCLI(n.ctx, "key", key, "--addr", n.addr)
		wantContains(n.t, "key", stdout+stderr, wholeKey.ID+" (", fmt.Sprintf("partition-%d. Add --table", inTable))
	}
}

func checkPut(n *tableNode) {
	n.run(exitOK, `Stored "ann"`, `put users ann {"name":"Ann","visits":18446744073709551615} --ttl 1h`)
	n.run(exitFailed, "unknown field", `put users new {"nmae":"Ann"}`)
	n.run(exitFailed, "cannot unmarshal", `put users new {"name":7}`)
	n.run(exitFailed, "needs a JSON value", `put users new Ann`)
	n.run(exitFailed, `has no key "new"`, "get users new")
	n.run(exitFailed, "has no table", "get nothing ann")
	n.run(exitFailed, "omits .visits", `put users ann {"name":"Anne"}`)
	n.run(exitFailed, "omits .name, .visits", `put users ann null`)
	n.run(exitFailed, "exists", `put users ann {} --if-absent`)
	n.run(exitFailed, "does not have revision 1", `put users ann {} --replace --if-revision 1`)
	for _, command := range []string{`put users new {}`, `put users new {} --replace`, `delete users new`} {
		n.run(exitFailed, `"new" does not exist`, command+" --if-exists")
	}
	n.run(exitFailed, `has no key "new"`, "get users new")
	n.run(exitOK, "Stored", `put users new {}`)
	n.run(exitOK, "Stored", `put users new {"name":"Nina"} --if-exists`)
	n.run(exitFailed, "omits .name", `put users new {} --if-exists`)
	n.run(exitOK, "Stored", `put users new {} --replace --if-exists`)
	n.run(exitFailed, "does not have revision 1", `put users new {} --if-exists --if-revision 1`)
	n.run(exitFailed, "does not match", `delete users new --if-exists --if-revision 1`)
	n.run(exitOK, "Deleted", `delete users new --if-exists`)
	n.run(exitUsage, "can't be used together", `put users ann {} --if-exists --if-absent`)
	n.run(exitUsage, "can't be used together", `put users ann {} --if-revision 1 --if-absent`)
	n.run(exitUsage, "apply to one key", `delete users --all --if-exists`)
	n.run(exitUsage, "give the value", `put users ann`)
	n.run(exitOK, `"visits": 18446744073709551615`, "get users ann")
	n.run(exitOK, "", `put users ann {"name":"Anne"} --replace`)
	n.run(exitOK, "", `put users ann {"name":"Annie"}`) // Zero visits are no data.
	var entry tableEntry
	n.must(json.Unmarshal([]byte(n.run(exitOK, "Annie", "get users ann -o json")), &entry))
	if entry.TTL == "" {
		n.t.Error("put has removed the TTL")
	}
	n.run(exitFailed, "does not match", "delete users ann --if-revision 1")
	n.run(exitOK, "Deleted", fmt.Sprint("delete users ann --if-revision ", entry.Revision))

	n.must(n.users.Set(n.ctx, "bob", testUser{Name: "Bob", Hash: "secret"}))
	n.run(exitFailed, "would erase data", `put users bob {"name":"Rob"} --replace`)
	n.must(n.users.Set(n.ctx, "nan", testUser{Score: math.NaN()}))
	n.run(exitOK, `"score": NaN`, "get users nan")
}

func checkValueTypes(n *tableNode) {
	n.run(exitOK, "", "put team/notes.v1 a/../b 123")
	if got, err := n.notes.Get(n.ctx, "a/../b"); got != "123" {
		n.t.Errorf("got %q, %v, want the text 123", got, err)
	}
	n.must(n.notes.Set(n.ctx, "b\x1b\xff", "\x1b[31m\u009bred\n\xfe"))
	n.run(exitOK, "a/../b\t123\n"+`"b\x1b\xff"`+"\t"+`"\x1b[31m\u009bred\n\xfe"`+"\n", "scan team/notes.v1")
	n.run(exitOK, "key_base64", "scan team/notes.v1 -o json")
	n.run(exitOK, `\x1b[31m`, "get team/notes.v1 b\x1b\xff")

	code, _, stderr := runCLI(n.ctx, "table", "put", "files", "empty", "", "--addr", n.addr)
	if code != exitOK {
		n.t.Errorf("put of an empty value: got exit %d, %s", code, stderr)
	}
	n.run(exitOK, "empty\t\"\"\n", "scan files")
	n.run(exitOK, "", "delete files empty")

	const binary = "\x00\x1b\xff\n"
	file := filepath.Join(n.t.TempDir(), "value")
	n.must(os.WriteFile(file, []byte(binary), 0o600))
	n.run(exitFailed, "not UTF-8", "put team/notes.v1 c --file "+file)
	n.run(exitOK, "", "put files logo --file "+file)
	n.run(exitOK, "00 1b ff 0a", "get files logo")
	n.run(exitOK, "logo\t0x001bff0a\n", "scan files")
	if got := n.run(exitOK, "", "get files logo --raw"); got != binary {
		n.t.Errorf("got the raw value %q, want %q", got, binary)
	}
}

func checkScanAndDelete(n *tableNode) {
	const keys = deletePageKeys + 1
	values := make(map[string][]byte)
	for i := range keys {
		values[fmt.Sprintf("many/%05d", i)] = []byte("text")
	}
	n.must(n.files.SetMany(n.ctx, values))
	listed := n.run(exitOK, "", "scan files --prefix many/ --keys-only")
	if got := strings.Fields(listed); !slices.Equal(got, sortedKeys(values)) {
		n.t.Errorf("got %d keys, want all %d in order", len(got), keys)
	}
	if got := strings.Count(n.run(exitOK, "", "scan files --limit 1001 -o json"), "\n"); got != 1001 {
		n.t.Errorf("got %d lines, want 1001", got)
	}
	listed = n.run(exitOK, "", "scan files --prefix many/ --keys-only --reverse --after many/04000")
	want := sortedKeys(values)[:4000]
	slices.Reverse(want)
	if got := strings.Fields(listed); !slices.Equal(got, want) {
		n.t.Errorf("got %d keys, want %d in descending order", len(got), len(want))
	}
	n.run(exitOK, "many/04096\n", "scan files --prefix many/ --keys-only --reverse --limit 1")
	n.run(exitOK, "many/00008\n", "scan files --prefix many/ --keys-only --after many/00007 --limit 1")
	n.run(exitFailed, "lacks its prefix", "scan files --prefix many/ --after 00007")
	n.run(exitUsage, "exactly one", "delete files --prefix=")
	n.run(exitUsage, "exactly one", "delete files logo --all")
	n.run(exitOK, "Deleted 4,097 keys.", "delete files --prefix many/")
	n.run(exitOK, `"deleted": 1,`, "delete files --all -o json")
}

// lineWriter passes each line of a write to a function.
type lineWriter func(string)

func (w lineWriter) Write(p []byte) (int, error) {
	for line := range strings.Lines(string(p)) {
		w(line)
	}
	return len(p), nil
}

func checkWatch(n *tableNode) {
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	var lines []string
	stdout := lineWriter(func(line string) {
		lines = append(lines, strings.Join(strings.Fields(line)[1:], " "))
		switch len(lines) {
		case 2:
			n.must(n.notes.Delete(ctx, "a/../b"))
		case 3:
			cancel()
		}
	})
	var stderr bytes.Buffer
	code := run(ctx, []string{"table", "watch", "team/notes.v1", "--prefix", "a", "--addr", n.addr}, stdout, &stderr)
	if want := []string{"put a/../b 123", "synced", "delete a/../b"}; code != exitOK || !slices.Equal(lines, want) {
		n.t.Errorf("watch: got exit %d, %q and %q, want %q", code, lines, &stderr, want)
	}
}

// startFakeTable returns the address of a fake node that serves the keys of the table "t".
func startFakeTable(t *testing.T, serve http.HandlerFunc) string {
	return startFakeNode(t, map[string]http.HandlerFunc{"/tables/t/keys": serve})
}

func TestTableWatch_ResumesAndEndsOnPermanentErrors(t *testing.T) {
	t.Parallel()
	addr := startFakeTable(t, func(w http.ResponseWriter, r *http.Request) {
		events := "event: resync\ndata: {}\nid:\n\nevent: put\ndata: {\"key\":\"old\",\"revision\":\"1\"}\n\n" +
			"event: synced\ndata: {}\nid: first\n\n"
		if r.Header.Get("Last-Event-ID") == "first" {
			events = "event: expire\ndata: {\"key\":\"old\",\"revision\":\"2\"}\nid: second\n\n" +
				"event: failure\ndata: {\"code\":\"denied\",\"message\":\"no longer allowed\"}\n\n"
		}
		respondWith(http.StatusOK, "text/event-stream", events)(w, r)
	})
	code, out, stderr := runCLI(t.Context(), "table", "watch", "t", "--changes-only", "-o", "json", "--addr", addr)
	want := `{"event":"synced"}` + "\n" + `{"event":"expire","key":"old","revision":"2"}` + "\n"
	if code != exitFailed || out != want {
		t.Errorf("got exit %d and %q, want exit 1 and %q", code, out, want)
	}
	wantContains(t, "stderr", stderr, "lost the connection", "no longer allowed")
}

// A field that another client sets between the read and the write of put must not be erased.
func TestTablePut_ChecksAgainAfterAConcurrentWrite(t *testing.T) {
	t.Parallel()
	var changed atomic.Bool
	addr := startFakeTable(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Value-Type", "json")
		status, body := http.StatusOK, `{"key":"k","value":{"a":1},"revision":"1"}`
		switch {
		case r.Method == http.MethodPut && r.Header.Get("If-Match") == `"1"`:
			changed.Store(true)
			status, body = http.StatusPreconditionFailed, `{"error":{"code":"condition_failed"}}`
		case changed.Load():
			body = `{"key":"k","value":{"a":1,"b":[{"c":2}]},"revision":"2"}`
		}
		respondWith(status, "application/json", body)(w, r)
	})
	_, _, stderr := runCLI(t.Context(), "table", "put", "t", "k", `{"a":2}`, "--addr", addr)
	wantContains(t, "stderr", stderr, "omits .b,")
	_, _, stderr = runCLI(t.Context(), "table", "put", "t", "k", `{"a":2,"b":[{}]}`, "--addr", addr)
	wantContains(t, "stderr", stderr, "omits .b[0].c,")
}

func TestTableList_ShowsTheReport(t *testing.T) {
	t.Parallel()
	report, err := json.Marshal(tableapi.TableReport{
		WindowSeconds: 10,
		Tables: []tableapi.TableStats{
			{Name: "idle\x1b[2J", Codec: "raw", SizeOutdated: true},
			{Name: "users", Codec: "cbor", TTLSeconds: 90, Keys: 1200, Bytes: 96 << 10, RequestsPerSecond: 1950.5,
				ReadsPerSecond: 1900, WritesPerSecond: 50.5, P99Seconds: 0.0021},
		},
		Unreachable: []tableapi.MissingNode{{ID: "b", Error: "the node is down"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	n := &tableNode{t: t, ctx: t.Context(), addr: startFakeNode(t, map[string]http.HandlerFunc{
		"/tables": respondWith(http.StatusOK, "application/json", string(report)),
	})}
	compact := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	wantContains(t, "list", compact(n.run(exitOK, "do not include b", "list")),
		"users table cbor 1m30s about 1,200 about 96.0 KiB 1,951 2.10 ms")
	n.run(exitOK, "still counting", "list")
	n.run(exitOK, `"keys": 1200`, "list -o json")
}

func TestTableDescribe_MarksEstimatesAndShowsTheBacklog(t *testing.T) {
	t.Parallel()
	const table = `{"name":"jobs","keys":1200,"bytes":2048,"size_outdated":true,
		"reconcile":{"queued_keys":900,"oldest_wait_seconds":90.04}}`
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/tables/jobs": respondWith(http.StatusOK, "application/json", table),
	})
	for command, want := range map[string][]string{
		"describe": {"about 1,200\n", "about 2.0 KiB\n", "about 900 keys queued; the oldest has waited 1m30s\n"},
		"drop":     {"has about 1,200 keys (about 2.0 KiB)"},
	} {
		_, out, stderr := runCLI(t.Context(), "table", command, "jobs", "--addr", addr)
		wantContains(t, command, out+stderr, append(want, "still counting")...)
	}
}

func TestProgressLine_IsSilentAtFirstAndThenLimited(t *testing.T) {
	t.Parallel()
	for terminal, want := range map[bool]string{
		false: "step 2 in 1s\n",
		true:  "\rstep 2 in 1s\rstep 3 in 2s\r            \r",
	} {
		var out bytes.Buffer
		now := fixedNow()
		progress := (&env{stderr: &out, now: func() time.Time { return now }}).startProgress()
		progress.terminal = terminal
		for step := range 4 {
			progress.update("step %d", step)
			now = now.Add(500 * time.Millisecond)
		}
		progress.clear()
		if out.String() != want {
			t.Errorf("terminal %t: got %q, want %q", terminal, &out, want)
		}
	}
}
