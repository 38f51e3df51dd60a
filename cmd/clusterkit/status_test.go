package main

import (
	"net/http"
	"strings"
	"testing"
)

// respondWithStatus returns a handler of GET /status whose response has the given JSON fields.
func respondWithStatus(fields string) http.HandlerFunc {
	return respondWith(http.StatusOK, "application/json", `{"id":"c-1","nodes":[],`+fields+`}`)
}

func TestStatus_ShowsEachPart(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, fields string
		want         []string
	}{
		{
			"a problem of a kind that the CLI does not know",
			`"status":"critical","problems":[
				{"kind":"new","severity":"critical","message":"it is \u001b[2J hot","advice":"cool it"}]`,
			[]string{"health      critical", `critical    it is \x1b[2J hot: cool it`},
		},
		{"many problems", `"problems":[` + strings.Repeat(`{},`, maxListed+1) + `{}]`, []string{"and 2 more"}},
		{
			"causes and consequences",
			`"problems":[
				{"severity":"critical","message":"offline","advice":"promote","incident":{"id":1,"consequence":true}},
				{"severity":"degraded","message":"a job fails","advice":"fix it"},
				{"severity":"degraded","message":"b is down","advice":"start it","incident":{"id":1}},
				{"severity":"degraded","message":"few replicas","advice":"promote","error":"full",
					"incident":{"id":1,"consequence":true,"repeats_advice":true}}]`,
			[]string{"cluster version 0\n" +
				"degraded    b is down: start it\n" +
				"critical      -> offline: promote\n" +
				"degraded      -> few replicas (last error: full)\n" +
				"degraded    a job fails: fix it\n\n"},
		},
		{
			"many causes hide neither their consequence nor another problem",
			`"problems":[{"message":"offline","incident":{"id":1,"consequence":true}},{"message":"damaged"}` +
				strings.Repeat(`,{"incident":{"id":1}}`, maxListed+3) + `]`,
			[]string{"and 3 more", "-> offline", "damaged"},
		},
		{
			"no quorum",
			`"partition_states":{"unknown":2},"problems":[{"kind":"no_quorum"}],"nodes":[{"primaries":2}]`,
			[]string{"none known", "2 unknown", "primaries   unknown\nreplicas    unknown", "?          ?         ?\n"},
		},
		{
			"every node is cordoned",
			`"nodes":[{"primaries":2,"replicas":3},{"primaries":1,"replicas":3}]`,
			[]string{"primaries   3, all on nodes that are cordoned", "replicas    6, all on"},
		},
		{
			"free space",
			`"nodes":[{"id":"a"},{"id":"b"}],"tables":{"nodes":[{"id":"a","disk_free_bytes":2048}]}`,
			[]string{"FREE\n", " 2.0 KiB\n", " -\n"},
		},
		{
			"copies",
			`"tables":{"copies":[{"partition":"partition-1","node":"node-1","bytes_left":2048,"seconds_left":90.2},
				{"seconds_left":-1,"falling_behind":true},{"seconds_left":-1}]}`,
			[]string{
				"partition-1 to node-1: about 2.0 KiB left, about 1m30s", "left, falling behind", "no estimate yet",
			},
		},
		{
			"singletons",
			`"singletons":[{"name":"billing","partition":"partition-3","epoch":4,"node":"node-2"},{"name":"mail"}]`,
			[]string{"singleton   billing on node-2 (partition-3, epoch 4)", "singleton   mail on no node"},
		},
		{
			"load",
			`"nodes":[{"id":"node-1"},{"id":"web-1"}],"load":{"requests_per_second":1700,"imbalance":1.94,
				"balanced_by":"load","nodes":[{"id":"node-1","requests_per_second":1100,"share_ratio":1.94}],
				"busiest_partitions":[{"id":"partition-5","requests_per_second":900}]}`,
			[]string{
				"requests/s (max 1.94x fair share); primaries follow the load", "busiest     partition-5 (900/s)",
				"LOAD", "/s (1.94x)\n", " -\n",
			},
		},
		{
			"load that has needed no balancing",
			`"load":{"requests_per_second":170,"imbalance":1.04,"balance_by":"load","balanced_by":"count"}`,
			[]string{"requests/s (max 1.04x fair share)\n"},
		},
	} {
		addr := startFakeNode(t, map[string]http.HandlerFunc{"/status": respondWithStatus(tc.fields)})
		_, out, stderr := runCLI(t.Context(), "status", "--addr", addr)
		wantContains(t, tc.name, out+stderr, tc.want...)
	}
}

// A node answers this read without credentials, and then omits the application's errors.
func TestStatus_ShowsTheErrorsOfProblemsToAnOperator(t *testing.T) {
	t.Parallel()
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/status": func(w http.ResponseWriter, r *http.Request) {
			fields := `"redacted":true,"problems":[{"advice":"see the log"}]`
			if r.Header.Get("Authorization") == "Bearer operator" {
				fields = `"problems":[{"error":"a bug"}]`
			}
			respondWithStatus(fields)(w, r)
		},
	})
	for token, want := range map[string]string{"operator": "a bug", "reader": "see the log", "": "see the log"} {
		_, out, _ := runCLI(t.Context(), "status", "--addr", addr, "--token", token)
		wantContains(t, "status", out, want)
	}
}

func TestStatus_CheckExitsByHealth(t *testing.T) {
	t.Parallel()
	refuse := func(status int, code string) http.HandlerFunc {
		return respondWith(status, "application/json", `{"error":{"code":"`+code+`"}}`)
	}
	for name, tc := range map[string]struct {
		handler      http.HandlerFunc
		flags        []string
		plain, check int
	}{
		"healthy":        {respondWithStatus(`"status":"healthy","problems":[{"severity":"warning"}]`), nil, 0, 0},
		"degraded":       {respondWithStatus(`"status":"degraded"`), nil, 0, 1},
		"critical":       {respondWithStatus(`"status":"critical"`), nil, 0, 2},
		"unknown health": {respondWithStatus(`"status":"new"`), nil, 0, 2},
		"no health":      {respondWithStatus(`"version":1`), nil, 0, 2},
		"no topology":    {refuse(503, "not_ready"), nil, 1, 2},
		"denied":         {refuse(403, "denied"), nil, 1, 2},
		"other server":   {respondWith(200, "application/json", `{"status":"healthy"}`), nil, 1, 2},
		"no response":    {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, nil, 1, 2},
		"no token file":  {respondWithStatus(`"status":"healthy"`), []string{"--token-file=missing"}, 1, 2},
		"usage error":    {respondWithStatus(`"status":"healthy"`), []string{"--typo"}, 2, 2},
	} {
		addr := startFakeNode(t, map[string]http.HandlerFunc{"/status": tc.handler})
		for _, format := range []string{"--output=text", "--json"} {
			args := append([]string{"status", "--addr", addr, format}, tc.flags...)
			plain, want, _ := runCLI(t.Context(), args...)
			check, got, _ := runCLI(t.Context(), append(args, "--check")...)
			if plain != tc.plain || check != tc.check || got != want {
				t.Errorf("%s %s: got exit %d and %q, and with --check %d and %q; want %d, %d and the same output",
					name, format, plain, want, check, got, tc.plain, tc.check)
			}
		}
	}
}
