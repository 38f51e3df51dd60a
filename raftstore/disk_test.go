package raftstore

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/topology"
)

func TestChecksum_DetectsEveryBitFlip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		entry := &raft.Log{
			Index: rapid.Uint64().Draw(t, "index"), Term: rapid.Uint64().Draw(t, "term"),
			Type: raft.LogType(rapid.IntRange(0, 5).Draw(t, "type")),
			Data: rapid.SliceOf(rapid.Byte()).Draw(t, "data"),
		}
		entry.Extensions = rapid.SliceOf(rapid.Byte()).Draw(t, "extensions")
		originalExtensions := bytes.Clone(entry.Extensions)
		stored := appendChecksum(entry)
		if !bytes.Equal(entry.Extensions, originalExtensions) {
			t.Fatal("appendChecksum modified its argument")
		}
		intact := *stored
		if err := stripChecksum(entry.Index, &intact); err != nil ||
			!bytes.Equal(intact.Extensions, originalExtensions) {
			t.Fatalf("before the corruption: %v, extensions %x, want %x", err, intact.Extensions, originalExtensions)
		}
		corrupted := *stored
		corrupted.Data, corrupted.Extensions = bytes.Clone(stored.Data), bytes.Clone(stored.Extensions)
		bit := byte(1) << rapid.IntRange(0, 7).Draw(t, "bit")
		// A negative position selects a header field. The others select a byte of the data or the extensions.
		const indexField, termField, typeField = -3, -2, -1
		i := rapid.IntRange(indexField, len(corrupted.Data)+len(corrupted.Extensions)-1).Draw(t, "where")
		switch {
		case i == indexField:
			corrupted.Index ^= uint64(bit)
		case i == termField:
			corrupted.Term ^= uint64(bit)
		case i == typeField:
			corrupted.Type ^= raft.LogType(bit)
		case i < len(corrupted.Data):
			corrupted.Data[i] ^= bit
		default:
			corrupted.Extensions[i-len(corrupted.Data)] ^= bit
		}
		if err := stripChecksum(entry.Index, &corrupted); err == nil {
			t.Fatal("the flipped bit was not detected")
		}
	})
}

// testdata/log-1.txt holds log records as version 1 wrote them: a hexadecimal key and value on each line.
// Never regenerate that file. Add another one for a new log format.
func TestLogFormat_ReadsVersion1(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id, err := LoadIdentity(dir, "node-1")
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := id.Close(); err != nil {
			t.Error(err)
		}
	}()
	db, err := openBolt(id)
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	insertRecords(t, filepath.Join(dir, logFile), filepath.Join("testdata", "log-1.txt"))
	db, err = openBolt(id)
	if err != nil {
		t.Fatal(err)
	}
	fixtureLastIndex, err := db.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	// The fixture has no tail record and no format key, so add both. The format is a big-endian uint64.
	if err := errors.Join(db.StoreLogs([]*raft.Log{tailRecord(fixtureLastIndex)}),
		db.Set(keyFormat, appendValueChecksum(keyFormat, []byte{7: logFormat}))); err != nil {
		t.Fatal(err)
	}
	g := newGuard(func(error) {})
	d, err := newDisk(db, logFile, g, false)
	if err != nil {
		t.Fatal(err)
	}
	machine := newStateMachine(d, checkNotNewer)
	last, err := d.LastIndex()
	if err != nil || last == 0 {
		t.Fatalf("got last index %d, %v; want a log with entries", last, err)
	}
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if err := d.GetLog(i, &l); err != nil {
			t.Fatalf("entry %d: %v", i, err)
		}
		if l.Type == raft.LogCommand {
			if _, ok := machine.Apply(&l).(fsm.Result); !ok {
				t.Fatalf("entry %d: %v", i, g.failure())
			}
		}
	}
	got := machine.topology.Load()
	if n := got.Node("node-1"); got.ClusterID != "c-1" || n == nil || n.Name != "omega-omega-omega" {
		t.Errorf("replaying the log gave cluster %q and node %+v", got.ClusterID, n)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}

// insertRecords writes the raw records from a fixture file into the log bucket.
func insertRecords(t *testing.T, path, fixturePath string) {
	t.Helper()
	b, err := os.ReadFile(fixturePath)
	if err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		lines := bufio.NewScanner(bytes.NewReader(b))
		for lines.Scan() {
			key, value, _ := strings.Cut(lines.Text(), " ")
			k, err := hex.DecodeString(key)
			if err != nil {
				return err
			}
			v, err := hex.DecodeString(value)
			if err != nil {
				return err
			}
			if err := tx.Bucket([]byte("logs")).Put(k, v); err != nil {
				return err
			}
		}
		return lines.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestRestore_ReplacesTopology(t *testing.T) {
	t.Parallel()
	machine := newStateMachine(&disk{guard: newGuard(func(error) {}), path: logFile}, checkNotNewer)
	bootstrapped, _ := fsm.Apply(&topology.Topology{}, 5, fsm.Entry{ID: "e", Commands: []fsm.Command{bootstrapCommand}})
	b, err := fsm.EncodeSnapshot(bootstrapped)
	if err != nil {
		t.Fatal(err)
	}
	wake, cancel := machine.changed.Subscribe()
	defer cancel()
	if err := machine.Restore(io.NopCloser(bytes.NewReader(b))); err != nil {
		t.Fatal(err)
	}
	<-wake
	if got := machine.topology.Load(); got.Version != 5 || got.ClusterID != "c-1" {
		t.Errorf("restored version %d of cluster %q, want version 5 of c-1", got.Version, got.ClusterID)
	}
	if err := machine.Restore(io.NopCloser(strings.NewReader("junk"))); err == nil ||
		machine.topology.Load().Version != 5 {
		t.Errorf("Restore of an invalid snapshot: got %v, want an error and an unchanged topology", err)
	}
}

func TestRaftLog_WarnsOnlyOfUnexpectedFailures(t *testing.T) {
	t.Parallel()
	stopped := func(text string) bool { return strings.Contains(text, "stopped-peer") }
	for _, tc := range []struct {
		message, peer string
		err           error
		warns         bool
	}{
		{"failed to heartbeat to", "stopped-peer", netutil.ErrRefused, false},
		{"failed to heartbeat to", "other-peer", netutil.ErrRefused, true},
		{"failed to make requestVote RPC", "other-peer", netutil.ErrRefused, false},
		{"failed to make requestVote RPC", "other-peer", errors.New("bad certificate"), true},
		{"rejecting vote request since our last term is greater", "other-peer", nil, false},
	} {
		var out bytes.Buffer
		log := newRaftLogger(slog.New(slog.NewTextHandler(&out, nil)), nil, stopped)
		log.Error(tc.message, "peer", tc.peer, "error", tc.err)
		if warns := out.Len() > 0; warns != tc.warns {
			t.Errorf("%+v: logged %q", tc, out.String())
		}
	}
}

func TestRaftLog_ForwardsToSlog(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	l := newRaftLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})), nil, nil)
	l.Info("configuration", "servers", hclog.Fmt("%+v", []int{1, 2}))
	l.With("peer", "p").Named("x").Error("failed to heartbeat to")
	l.Debug("suppressed")
	l.Error("suppressed", "error", raft.ErrNothingNewToSnapshot)
	got := out.String()
	for _, want := range []string{`level=DEBUG msg=configuration servers="[1 2]"`,
		`level=WARN msg="failed to heartbeat to" peer=p`} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in:\n%s", want, got)
		}
	}
	if strings.Contains(got, "suppressed") {
		t.Error("a debug record or ErrNothingNewToSnapshot was logged at the debug level or above")
	}
}
