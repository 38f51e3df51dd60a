package main

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

func TestWithoutTables_WebPodNamesAnotherNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client := simulatedClient(t, clustertest.NewCluster(t, 4, func(node *clusterkit.ClusterKit) any {
			if node.GetMyNodeID() != "node-0" {
				return replica.New[string](node, "carts", replica.Options{})
			}
			node.Mount(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				t.Errorf("the application got %s", r.URL)
			}))
			return nil
		}, func(i int, o *clusterkit.Options) { o.ForwardOnly = i == 0 }))
		const want = "node-0 has no tables: ask a node that has them, such as node-1 at "
		wantContains(t, "status", outputOf(t, &statusCmd{apiClient: client}), "tables      "+want)
		err := (&tableListCmd{apiClient: client}).Run(&env{ctx: t.Context(), stdout: t.Output(), stderr: t.Output()})
		wantContains(t, "table list", fmt.Sprint(err), want)
	})
}

func TestWithoutTables_RestoresOnlyABackupThatHasNone(t *testing.T) {
	t.Parallel()
	start := func(tables ...string) (node *clusterkit.ClusterKit, addr string) {
		node, err := clusterkit.NewClusterKit(clusterkit.Options{
			NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Storage: clusterkit.StorageVolatile,
			Logger: slog.New(slog.DiscardHandler), Security: clusterkit.Security{Insecure: true},
		})
		mustSucceed(t, err)
		for _, name := range tables {
			replica.New[string](node, name, replica.Options{})
		}
		mustSucceed(t, node.Start())
		t.Cleanup(func() { mustSucceed(t, node.Stop()) })
		mustSucceed(t, node.WaitReady(t.Context()))
		return node, node.Snapshot().Node("node-1").IP
	}
	backUp := func(node *clusterkit.ClusterKit, addr string) (file string) {
		mustSucceed(t, node.Admin().Configure(t.Context(), clusterkit.Settings{CopyTimeout: time.Minute}))
		code, out, stderr := runCLI(t.Context(), "backup", "--addr", addr)
		if code != exitOK {
			t.Fatalf("backup: exit %d: %s", code, stderr)
		}
		file = filepath.Join(t.TempDir(), "backup")
		mustSucceed(t, os.WriteFile(file, []byte(out), 0o600))
		return file
	}
	fresh, addr := start()
	code, _, stderr := runCLI(t.Context(), "restore", backUp(start("carts")), "--addr", addr)
	wantContains(t, "restore", stderr, "node-1 has no tables", "replica.New")
	if code == exitOK || fresh.Snapshot().Settings.CopyTimeout == time.Minute {
		t.Errorf("got exit %d, want a refusal that changes nothing", code)
	}
	code, _, stderr = runCLI(t.Context(), "restore", backUp(start()), "--addr", addr)
	if code != exitOK || fresh.Snapshot().Settings.CopyTimeout != time.Minute {
		t.Errorf("got exit %d and %q, want the settings of the backup", code, stderr)
	}
}
