package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cmd/clusterkit/internal/backupfile"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/topology"
)

// restoreHeader restores a backup that has no chunks.
func restoreHeader(t *testing.T, addr string, header backupfile.Header) (code int, output string) {
	t.Helper()
	header.ClusterID = "source"
	var content strings.Builder
	writer, err := backupfile.NewWriter(&content, header)
	if err != nil {
		t.Fatal(err)
	}
	if err := writer.Finish(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(path, []byte(content.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := runCLI(t.Context(), "restore", path, "--addr", addr)
	return code, stdout + stderr
}

func TestRestore_ProtectsTheTarget(t *testing.T) {
	t.Parallel()
	ck := startNode(t, clusterkit.Options{NodeID: "node-1"})
	addr := ck.Snapshot().Node("node-1").IP
	const reservedKey = "replica/offsets"

	t.Run("settings and epochs", func(t *testing.T) {
		before := ck.Snapshot()
		settings := api.SettingsDocument{ReplicationFactor: 2, MinInSyncReplicas: 2}
		code, output := restoreHeader(t, addr, backupfile.Header{Settings: settings})
		if code != exitOK {
			t.Fatal(output)
		}
		wantContains(t, "the output", output, "min-in-sync-replicas")
		after := ck.Snapshot()
		if got, want := after.EffectiveSettings(), before.EffectiveSettings(); got != want {
			t.Errorf("the settings are %+v, want %+v", got, want)
		}
		if epoch := after.Partitions[0].Epoch; epoch < 1<<48 {
			t.Errorf("the epoch is %d, which the source may have issued", epoch)
		}
	})
	t.Run("reserved key", func(t *testing.T) {
		data := map[string][]byte{reservedKey: []byte("{}"), "replica/own": {1}}
		if code, output := restoreHeader(t, addr, backupfile.Header{Data: data}); code != exitOK {
			t.Fatal(output)
		}
		if keys := ck.ListCustomDataKeys(); len(keys) != 1 || keys[0] != "replica/own" {
			t.Errorf("got the keys %q, want only the application's", keys)
		}
		for i, err := range []error{
			ck.CompareAndSetCustomData(t.Context(), reservedKey, 0, nil),
			ck.SetCustomData(t.Context(), reservedKey, nil),
			ck.DeleteCustomData(t.Context(), reservedKey),
		} {
			if !errors.Is(err, clusterkit.ErrInvalid) {
				t.Errorf("call %d returns %v, want ErrInvalid", i, err)
			}
		}
		for _, path := range []string{"data", "data/delete"} {
			_, _, stderr := runCLI(t.Context(), "post", path+"?key="+reservedKey, "--addr", addr)
			wantContains(t, "the error", stderr, "reserved")
		}
	})
	t.Run("custom data that does not fit", func(t *testing.T) {
		if err := ck.SetCustomData(t.Context(), "existing", nil); err != nil {
			t.Fatal(err)
		}
		data := make(map[string][]byte)
		for i := range topology.MaxDataKeys {
			data[fmt.Sprint(i)] = nil
		}
		code, output := restoreHeader(t, addr, backupfile.Header{Data: data})
		if _, written := ck.GetCustomData("0"); code != exitFailed || written {
			t.Errorf("exit %d, %s; a key was written: %t; want a refusal without a write", code, output, written)
		}
	})
}
