package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/topology"
)

// TestSettings: what is given is changed, and what holds then is shown.
func TestSettings(t *testing.T) {
	t.Parallel()
	var now topology.Settings
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.Method == http.MethodPost {
			var change topology.SettingsDocument
			if err := json.NewDecoder(r.Body).Decode(&change); err != nil {
				t.Error(err)
			}
			now = change.Settings().Or(now)
			_, _ = w.Write([]byte("{}"))
			return
		}
		_ = json.NewEncoder(w).Encode(now.WithDefaults().Document())
	}))
	defer node.Close()
	addr := strings.TrimPrefix(node.URL, "http://")
	for _, tc := range [][2]string{
		{"", "heal-after          1m0s"}, {"--heal-after=10m --max-voters=3", "max-voters          3"},
	} {
		args, want := tc[0], tc[1]
		code, out, errs := command(t.Context(),
			append([]string{"settings", "--addr", addr}, strings.Fields(args)...)...)
		if code != exitDone || !strings.Contains(out, want) {
			t.Errorf("settings %s: %d %s%s, want %q", args, code, out, errs, want)
		}
	}
}
