package raftstore

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

var (
	sweepSeed = flag.Uint64("sweep-seed", 1, "seed that selects the bytes that TestCorruptionSweep corrupts")
	sweepEach = flag.Int("sweep-each", 60, "number of bytes that TestCorruptionSweep corrupts per file; 0 for all")
)

// durableState is the state that must survive a restart, because the node may have acknowledged it to its
// peers.
type durableState struct {
	uuid, clusterID     string
	incarnation         uint64
	lastIndex, lastTerm uint64
	term, voteTerm      uint64
	votedFor            string
	topology            string
	servers             string
}

// newSweepDataDir returns the DataDir of a crashed member of a three-node cluster. It contains log entries,
// two snapshots, a term and a vote.
func newSweepDataDir(t *testing.T) string {
	t.Helper()
	out := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{
			trailingLogs: 12, snapshotThreshold: 16, snapshotInterval: 100 * time.Millisecond,
		})
		m := c.leader()
		for i := range 60 {
			if _, err := c.commitName(m, fmt.Sprintf("name-%d", i)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		c.waitUntil("two snapshots", func() bool {
			s, _ := os.ReadDir(filepath.Join(m.dir, snapshotDir))
			return len(s) >= 2 && c.converged()
		})
		m.crash()
		if err := os.CopyFS(out, os.DirFS(m.dir)); err != nil {
			t.Fatal(err)
		}
	})
	return out
}

// readDurableState starts and stops a node on the DataDir, without peers, and returns its state.
func readDurableState(dir string) (_ durableState, err error) {
	var state durableState
	id, err := beginRun(dir, "node-1")
	if err != nil {
		return state, err
	}
	s, err := Open(Config{Identity: id, Streams: newMemNet().listen("node-1:9001"), Address: "node-1:9001"})
	if err != nil {
		return state, errors.Join(err, id.Close())
	}
	state.uuid = id.UUID()
	state.clusterID = id.ClusterID()
	state.incarnation = id.Incarnation()
	state.lastIndex = s.raft.LastIndex()
	state.term = s.raft.CurrentTerm()
	vote, voteErr := s.disk.Get([]byte("LastVoteCand"))
	state.voteTerm, err = s.disk.GetUint64([]byte("LastVoteTerm"))
	state.votedFor = string(vote)
	if err := errors.Join(err, voteErr, s.Err(), s.Close(), id.Close()); err != nil {
		return state, err
	}
	stopped, err := recovery.OpenStopped(dir, "node-1")
	if err != nil {
		return state, err
	}
	stored := stopped.State()
	state.lastTerm = stored.LastTerm
	state.topology = fmt.Sprintf("%+v", stored.Topology.Nodes[0]) + fmt.Sprint(stored.Topology.Version)
	state.servers = fmt.Sprint(stored.Servers)
	return state, stopped.Close()
}

// diffStates describes the fields in which two states differ.
func diffStates(got, want durableState) string {
	var out strings.Builder
	g, w := reflect.ValueOf(got), reflect.ValueOf(want)
	for i := range g.NumField() {
		if a, b := fmt.Sprint(g.Field(i)), fmt.Sprint(w.Field(i)); a != b {
			fmt.Fprintf(&out, "%s: got %.200q, want %.200q\n", g.Type().Field(i).Name, a, b)
		}
	}
	return out.String()
}

// corruption is one modification of a file's content. A nil result deletes the file.
type corruption struct {
	description string
	apply       func(b []byte) []byte
}

// bitFlips returns corruptions that each flip one bit in a file of n bytes. If limit is positive, it
// returns at most that many.
func bitFlips(n int, limit int, rnd *rand.Rand) []corruption {
	var out []corruption
	positions := rnd.Perm(n)
	if limit > 0 && len(positions) > limit {
		positions = positions[:limit]
	}
	for _, position := range positions {
		mask := byte(1) << rnd.IntN(8)
		out = append(out, corruption{
			fmt.Sprintf("byte %d ^ %#x", position, mask), func(b []byte) []byte { b[position] ^= mask; return b },
		})
	}
	return out
}

// TestCorruptionSweep corrupts each file of a DataDir in many ways, one at a time, and starts a node on the result. The
// node must either have exactly its original state, or fail with an error that names the DataDir and the fix.
// In the log file, the test changes only bytes that ClusterKit wrote.
func TestCorruptionSweep(t *testing.T) {
	t.Parallel()
	intactDir := newSweepDataDir(t)
	rnd := rand.New(rand.NewPCG(*sweepSeed, 0))
	workDir := filepath.Join(t.TempDir(), "data")
	resetWorkDir := func() {
		if err := os.RemoveAll(workDir); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(workDir, os.DirFS(intactDir)); err != nil {
			t.Fatal(err)
		}
	}
	resetWorkDir()
	want, err := readDurableState(workDir)
	if err != nil {
		t.Fatal(err)
	}
	var files []string
	_ = fs.WalkDir(os.DirFS(intactDir), ".", func(path string, e fs.DirEntry, err error) error {
		if !e.IsDir() && path != "lock" {
			files = append(files, path)
		}
		return err
	})
	slices.Sort(files)
	for _, file := range files {
		original, err := os.ReadFile(filepath.Join(intactDir, file))
		if err != nil {
			t.Fatal(err)
		}
		refused, harmless, undetected := 0, 0, 0
		for _, change := range corruptionsFor(t, file, original, rnd) {
			resetWorkDir()
			path := filepath.Join(workDir, file)
			if b := change.apply(bytes.Clone(original)); b == nil {
				err = os.Remove(path)
			} else {
				err = os.WriteFile(path, b, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
			got, err := readDurableState(workDir)
			switch {
			case err == nil && got == want:
				harmless++
			case err == nil:
				undetected++
				if undetected <= 3 {
					t.Errorf("%s, %s: undetected change of state:\n%s", file, change.description, diffStates(got, want))
				}
			case !strings.Contains(err.Error(), workDir) ||
				(!strings.Contains(err.Error(), "aside") && !strings.Contains(err.Error(), "restore")):
				t.Errorf("%s, %s: the error does not name the file and the fix: %v", file, change.description, err)
			default:
				refused++
			}
		}
		t.Logf("%s (%d bytes): %d refused, %d harmless, %d undetected",
			file, len(original), refused, harmless, undetected)
	}
}

// corruptionsFor returns the corruptions to try on one file.
func corruptionsFor(t *testing.T, file string, original []byte, rnd *rand.Rand) []corruption {
	limit := *sweepEach
	if testing.Short() {
		limit = 20
	}
	out := []corruption{
		{"removed", func([]byte) []byte { return nil }},
		{"emptied", func(b []byte) []byte { return b[:0] }},
		{"zeroed", func(b []byte) []byte { clear(b); return b }},
	}
	if file == logFile {
		return append(out, payloadFlips(t, original, limit, rnd)...)
	}
	out = append(out, bitFlips(len(original), limit, rnd)...)
	for _, n := range []int{1, len(original) / 4, len(original) / 2, len(original) - 4096, len(original) - 1} {
		if n >= 0 && n < len(original) {
			out = append(out, corruption{fmt.Sprintf("truncated to %d", n), func(b []byte) []byte { return b[:n] }})
		}
	}
	return out
}

// payloadByte locates one byte of a value in the log file.
type payloadByte struct {
	inLogs bool // the value is a log entry, not a value of the stable store
	key    []byte
	offset int
}

// payloadBytes lists the bytes that ClusterKit owns: commands, checksums and stable-store values.
func payloadBytes(logs, conf *bbolt.Bucket) ([]payloadByte, error) {
	var found []payloadByte
	add := func(inLogs bool, key, value, payload []byte) {
		start := bytes.Index(value, payload)
		for i := range payload {
			found = append(found, payloadByte{inLogs, bytes.Clone(key), start + i})
		}
	}
	logsErr := logs.ForEach(func(key, value []byte) error {
		var entry raft.Log
		dec := codec.NewDecoderBytes(value, new(codec.MsgpackHandle))
		if err := dec.Decode(&entry); err != nil {
			return err
		}
		add(true, key, value, entry.Extensions)
		if entry.Type == raft.LogCommand {
			add(true, key, value, entry.Data)
		}
		return nil
	})
	confErr := conf.ForEach(func(key, value []byte) error {
		add(false, key, value, value)
		return nil
	})
	return found, errors.Join(logsErr, confErr)
}

// payloadFlips returns changes that each flip one payload bit through bbolt's API.
// Every result is a valid bbolt file with well-formed entries.
func payloadFlips(t *testing.T, original []byte, limit int, rnd *rand.Rand) []corruption {
	dir := t.TempDir()
	path := filepath.Join(dir, logFile)
	replaceFile(t, path, original)
	var positions []payloadByte
	editLog(t, dir, func(logs, conf *bbolt.Bucket) (err error) {
		positions, err = payloadBytes(logs, conf)
		return err
	})
	rnd.Shuffle(len(positions), func(i, j int) { positions[i], positions[j] = positions[j], positions[i] })
	if limit > 0 && len(positions) > limit {
		positions = positions[:limit]
	}
	var out []corruption
	for _, position := range positions {
		mask := byte(1) << rnd.IntN(8)
		flip := func(logs, conf *bbolt.Bucket) error {
			bucket := conf
			if position.inLogs {
				bucket = logs
			}
			value := bytes.Clone(bucket.Get(position.key))
			value[position.offset] ^= mask
			return bucket.Put(position.key, value)
		}
		description := fmt.Sprintf("key %q, byte %d ^ %#x", position.key, position.offset, mask)
		out = append(out, corruption{description, func(b []byte) []byte {
			replaceFile(t, path, b)
			editLog(t, dir, flip)
			changed, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			return changed
		}})
	}
	return out
}
