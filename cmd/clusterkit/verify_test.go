package main

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

func TestVerify_OnRealNode(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	n.must(n.notes.Set(n.ctx, "key", "value"))
	code, stdout, stderr := runCLI(n.ctx, "verify", "--addr", n.addr, "-o", "json")
	var report tableapi.VerifyReport
	err := json.Unmarshal([]byte(stdout), &report)
	if err != nil || code != exitOK || !report.Done || report.Finished != 4 || report.Bytes == 0 {
		t.Errorf("got exit %d, %s%s", code, stdout, stderr)
	}
}

func TestVerify_ExitStatusAndSummary(t *testing.T) {
	const progress = `{"partitions":4}` + "\n"
	done := func(findings string) string {
		return progress + `{"done":true,"partitions":4,"bytes":2048,"findings":[` + findings + "]}\n"
	}
	for _, tc := range []struct {
		body string
		code int
		want []string
	}{
		{done(""), exitOK, []string{"Read 2.0 KiB of 4 partitions", "intact and equal"}},
		{progress, exitFailed, []string{"did not finish"}},
		{done(`{"kind":"damaged","partition":2,"node":"a","detail":"why","repaired":true}`), exitFailed,
			[]string{"partition-2 on a: damaged, now repaired: why", "found and repaired damage"}},
		{done(`{"kind":"outvoted"}`), exitFailed, []string{"repair is not confirmed"}},
		{done(`{"kind":"diverged","partition":2,"node":"a","machine":"m","detail":"why"}`), exitFailed,
			[]string{`state machine "m" of partition-2 on a: diverged: why`, "replicas of a state machine differ"}},
		{done(`{"kind":"unchecked"}`), exitFailed, []string{"was not checked"}},
		{done(`{"kind":"unchecked"},{"kind":"mismatch"}`), exitFailed, []string{"without a majority"}},
	} {
		addr := startFakeNode(t, map[string]http.HandlerFunc{
			"/verify": respondWith(http.StatusOK, "application/x-ndjson", tc.body),
		})
		code, stdout, stderr := runCLI(t.Context(), "verify", "--addr", addr)
		wantContains(t, tc.body, stdout+stderr, tc.want...)
		jsonCode, _, _ := runCLI(t.Context(), "verify", "--addr", addr, "-o", "json")
		if code != tc.code || jsonCode != tc.code {
			t.Errorf("%s: got exit %d, and %d with JSON, want %d", tc.body, code, jsonCode, tc.code)
		}
	}
}
