package replica

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// ttlApp has a table with a default TTL of one hour.
type ttlApp struct {
	table *Table[int]
	// updates has each way to change a key that keeps its TTL setting.
	updates map[string]func(ctx context.Context, key string) error
}

func declareTTLApp(t *testing.T) func(*clusterkit.ClusterKit) ttlApp {
	return func(node *clusterkit.ClusterKit) ttlApp {
		table := New[int](node, "numbers", Options{TTL: time.Hour})
		touch := Method(table, "touch", func(*int, *KeyState, int) (int, error) { return 0, nil })
		transactions, err := TransactionHandler(table)
		must(t, err)
		serve := func(handler http.Handler, r *http.Request) error {
			r.Header.Set("Content-Type", "application/json")
			w := httptest.NewRecorder()
			if handler.ServeHTTP(w, r); w.Code >= 300 {
				t.Errorf("%s %s: got status %d: %s", r.Method, r.URL, w.Code, w.Body)
			}
			return nil
		}
		return ttlApp{table: table, updates: map[string]func(context.Context, string) error{
			"update": func(ctx context.Context, key string) error {
				return errorOfCall(table.Update(ctx, key, incrementNumber))
			},
			"method": func(ctx context.Context, key string) error { return errorOfCall(touch(ctx, key, 0)) },
			"put": func(ctx context.Context, key string) error {
				return serve(table, httptest.NewRequestWithContext(ctx, "PUT", "/"+key, strings.NewReader("1")))
			},
			"transaction": func(ctx context.Context, key string) error {
				body := strings.NewReader(`{"tag":"a","writes":[{"table":"numbers","key":"` + key + `","value":1}]}`)
				return serve(transactions, httptest.NewRequestWithContext(ctx, "POST", "/", body))
			},
		}}
	}
}

// checkDefaultTTLs changes the default TTL several times, and updates the keys after each change.
func checkDefaultTTLs(l *lab[ttlApp]) {
	ctx, node := l.T.Context(), l.Running()[1]
	wantTTL := func(key string, want time.Duration) {
		l.T.Helper()
		if entry, err := node.App.table.GetEntry(ctx, key); err != nil || entry.TTL.Round(time.Minute) != want {
			l.T.Errorf("key %q has the TTL %v, %v; want %v", key, entry.TTL, err, want)
		}
	}
	previous := time.Hour
	for _, ttl := range []time.Duration{0, 2 * time.Hour, time.Hour} {
		must(l.T, AdminOf(node.Kit).AlterTable(ctx, "numbers", TableChange{TTL: &ttl}))
		for name, update := range node.App.updates {
			wantTTL("{a}default-"+name, previous)
			wants := map[string]time.Duration{"{a}default-": ttl, "{a}own-": time.Hour, "{a}none-": 0}
			for prefix, want := range wants {
				must(l.T, update(ctx, prefix+name))
				wantTTL(prefix+name, want)
			}
		}
		previous = ttl
	}
}

func TestAlterTable_NewTTLAppliesToEveryKeyWithoutItsOwn(t *testing.T) {
	var backup exportedTables
	runLab(t, 2, true, declareTTLApp(t), func(l *lab[ttlApp]) {
		ctx, app := l.T.Context(), l.Running()[2].App
		for name := range app.updates {
			must(l.T, app.table.Set(ctx, "{a}default-"+name, 1),
				app.table.Set(ctx, "{a}own-"+name, 1, WithTTL(time.Hour)), // It equals the default only by chance.
				app.table.Set(ctx, "{a}none-"+name, 1, WithTTL(0)))
		}
		checkDefaultTTLs(l)
		backup.t = l.T
		backup.finish(app.table.service)
	})
	runLab(t, 2, true, declareTTLApp(t), func(l *lab[ttlApp]) {
		requests := backup.requests(l.T, tablebackup.Options{})
		must(l.T, importChunks(l.T, l.Running()[1].App.table.service, requests...))
		checkDefaultTTLs(l)
	})
}
