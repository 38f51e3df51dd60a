package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// replaceInFile replaces the first occurrence of old, which must exist.
func replaceInFile(t *testing.T, path, old, replacement string) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil || !bytes.Contains(content, []byte(old)) {
		t.Fatalf("%s does not contain %q (%v)", path, old, err)
	}
	if err := os.WriteFile(path, bytes.Replace(content, []byte(old), []byte(replacement), 1), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestStart_RefusesANewerDataDirAndChangesNothing(t *testing.T) {
	t.Parallel()
	runLab(t, 1, false, declareSmallNotes, func(l *lab[*Table[string]]) {
		t, dir := l.T, l.Dir(1)
		if err := l.Running()[1].App.Set(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}
		l.Stop(1)
		for _, change := range []struct{ file, old, newer string }{
			{"identity.json", `"format": 12`, `"format": 99`},
			{"identity.json", fmt.Sprint(`"cluster_version": `, version.Cluster().Max), `"cluster_version": 99`},
			{"replica/format", "5", "99"},
			{"replica/wal/segment-1.wal", "CKITWAL\n\x01", "CKITWAL\n\x63"},
		} {
			path := filepath.Join(dir, change.file)
			replaceInFile(t, path, change.old, change.newer)
			before := readTree(t, dir)
			const want = " 99, but ClusterKit " + version.Release + " supports "
			err := l.Try(1)
			if !errors.Is(err, clusterkit.ErrIncompatibleVersion) || !strings.Contains(err.Error(), want) ||
				!strings.Contains(err.Error(), "use a newer release") {
				t.Errorf("%s: got %v, want ErrIncompatibleVersion with both versions and advice", change.file, err)
			}
			if !maps.Equal(before, readTree(t, dir)) {
				t.Errorf("%s: Start has changed the DataDir", change.file)
			}
			replaceInFile(t, path, change.newer, change.old)
		}
		l.Start(1)
		if got, err := l.Running()[1].App.Get(t.Context(), "k"); got != "v" || err != nil {
			t.Errorf("after the refusals: got %q, %v", got, err)
		}
	})
}

// replacingConn replaces bytes in both directions. The two byte strings have the same length.
type replacingConn struct {
	net.Conn
	old, replacement []byte
}

func (c replacingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	copy(b, bytes.ReplaceAll(b[:n], c.old, c.replacement))
	return n, err
}

func (c replacingConn) Write(b []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(b, c.old, c.replacement))
}

func firstError[T any](sequence iter.Seq2[T, error]) error {
	for _, err := range sequence {
		return err
	}
	return nil
}

func TestDial_ReportsAnIncompatibleClusterWithoutRetrying(t *testing.T) {
	t.Parallel()
	runLab(t, 1, false, declareSmallNotes, func(l *lab[*Table[string]]) {
		t, ctx := l.T, l.T.Context()
		for _, change := range []struct{ old, newer, want string }{
			{`{"format":1,`, `{"format":2,`, "topology has format version 2"},
			{"\x06node-1\x01", "\x06node-1\x02", "of the stream handshake"},
			{"CKRPC\n\x01\x01", "CKRPC\n\x02\x03", "version 2 to 3 of the table protocol"},
		} {
			dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
				conn, err := l.Net.Host(clientIP).DialContext(ctx, addr)
				if err != nil {
					return nil, err
				}
				return replacingConn{conn, []byte(change.old), []byte(change.newer)}, nil
			}
			c, err := client.New([]string{nodeIP(1) + ":8080"}, client.WithDialer(dial),
				client.WithLogger(slog.New(slog.DiscardHandler)))
			if err != nil {
				t.Fatal(err)
			}
			notes, err := Dial[string](c, "notes", Options{})
			if err != nil {
				t.Fatal(err)
			}
			started := time.Now()
			for call, err := range map[string]error{
				"Set":         notes.Set(ctx, "k", "v"),
				"SetMany":     notes.SetMany(ctx, map[string]string{"k": "v"}),
				"Get":         errorOfCall(notes.Get(ctx, "k")),
				"Scan":        firstError(notes.Scan(ctx, "")),
				"Watch":       firstError(notes.Watch(ctx, "k")),
				"WatchPrefix": firstError(notes.WatchPrefix(ctx, "")),
			} {
				if !errors.Is(err, ErrIncompatible) || errors.Is(err, ErrUnknown) ||
					!strings.Contains(err.Error(), change.want) {
					t.Errorf("%s: got %v, want ErrIncompatible with %q and a known outcome", call, err, change.want)
				}
			}
			if elapsed := time.Since(started); elapsed > time.Second {
				t.Errorf("%s: the calls took %v of virtual time", change.want, elapsed)
			}
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
		if _, err := l.Running()[1].App.Get(ctx, "k"); !errors.Is(err, ErrNotFound) {
			t.Errorf("a refused client has written the key: Get returns %v", err)
		}
	})
}

// smallLogBytes is below the minimum of NodeOptions.LogBytes. It keeps a DataDir small.
const smallLogBytes = 512 << 10

// declareSmallNotes is declareNotes with a small log.
func declareSmallNotes(node *clusterkit.ClusterKit) *Table[string] {
	notes := declareNotes(node)
	notes.service.AdjustServer(func(config *server.Config) { config.LogBytes = smallLogBytes })
	return notes
}
