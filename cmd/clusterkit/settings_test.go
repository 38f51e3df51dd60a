package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestSettings_AppliesFlagsAndPrintsResult(t *testing.T) {
	t.Parallel()
	var stored topology.Settings
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.Method == http.MethodPost {
			var change api.SettingsDocument
			if err := json.NewDecoder(r.Body).Decode(&change); err != nil {
				t.Error(err)
			}
			stored = change.Settings().Or(stored)
			_, _ = w.Write([]byte("{}"))
			return
		}
		_ = json.NewEncoder(w).Encode(api.NewSettingsDocument(stored))
	}))
	defer node.Close()
	addr := strings.TrimPrefix(node.URL, "http://")
	for _, tc := range [][2]string{
		{"", "heal-after            default (1m0s, or 2s"}, {"--heal-after=60s", "heal-after            1m0s"},
		{"--heal-after=10m --max-voters=3", "max-voters            3"},
		{"--min-in-sync-replicas=1", "min-in-sync-replicas  1"},
		{"--min-in-sync-replicas=-1", "min-in-sync-replicas  -1"}, // The fake node echoes the request.
	} {
		args, want := tc[0], tc[1]
		code, out, stderr := runCLI(t.Context(),
			append([]string{"settings", "--addr", addr}, strings.Fields(args)...)...)
		if code != exitOK || !strings.Contains(out, want) {
			t.Errorf("settings %s: got exit %d, output %s%s; want success and %q", args, code, out, stderr, want)
		}
	}
}
