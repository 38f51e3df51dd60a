package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/backup"
)

func TestBackup_ReadsBusyCustomDataInOneRequest(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) *clusterkit.ClusterKit { return node })
		want := map[string][]byte{"empty": {}}
		for i := range 50 {
			want[fmt.Sprint("key-", i)] = []byte{byte(i), 255}
		}
		set := func(key string, value []byte) { mustSucceed(t, c.App(0).CustomData().Set(t.Context(), key, value)) }
		for key, value := range want {
			set(key, value)
		}
		client, requests := simulatedClient(t, c), 0
		dial := client.dial
		client.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			requests++
			set("busy", fmt.Append(nil, requests))
			return dial(ctx, network, addr)
		}

		file := outputOf(t, &backupCmd{apiClient: client})

		header, _, err := backup.Read(strings.NewReader(file), func(backup.Chunk) error { return nil })
		mustSucceed(t, err)
		if delete(header.Data, "busy"); !reflect.DeepEqual(header.Data, want) || requests > 10 {
			t.Errorf("got %q after %d requests, want %q after a few", header.Data, requests, want)
		}
	})
}

// A node of release 0.1.0 lists no values. This one gets a write between the list and the first read.
func TestBackup_ReadsTheCustomDataOfTheLastReleaseAtOneMoment(t *testing.T) {
	t.Parallel()
	var version atomic.Int64
	version.Store(1)
	addr := startFakeNode(t, map[string]http.HandlerFunc{
		"/settings":      respondWith(http.StatusOK, "application/json", "{}"),
		"/backup/export": respondWith(http.StatusOK, "application/json", "{}"),
		"/data": func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("values") {
				respondWith(http.StatusBadRequest, "application/json", `{"error":{"code":"invalid_parameter"}}`)(w, r)
				return
			}
			response := fmt.Sprintf(
				`{"keys":[{"key":"a","bytes":1,"version":%d},{"key":"b","bytes":1,"version":%[1]d}]}`, version.Load())
			if r.URL.Query().Has("key") {
				response = fmt.Sprint(version.Swap(2))
				w.Header().Set("ETag", `W/"`+response+`"`) // as behind a proxy that compresses
			}
			respondWith(http.StatusOK, "application/json", response)(w, r)
		},
	})

	file := mustRunCLI(t, t.Context(), "backup", "--addr", addr)

	wantContains(t, "the backup", file, `"data":{"a":"Mg==","b":"Mg=="}`)
}
