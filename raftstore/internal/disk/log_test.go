package disk

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"pgregory.net/rapid"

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
	id, err := beginRun(dir, "node-1")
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
	l, err := newLog(db, id, NewHealth(func(error) {}), false)
	if err != nil {
		t.Fatal(err)
	}
	state := State{Topology: &topology.Topology{}}
	if err := state.replay(l); err != nil {
		t.Fatal(err)
	}
	got := state.Topology
	if n := got.Node("node-1"); got.ClusterID != "c-1" || n == nil || n.Name != "omega-omega-omega" {
		t.Errorf("replaying the log gave cluster %q and node %+v", got.ClusterID, n)
	}
	if err := l.Close(); err != nil {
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
