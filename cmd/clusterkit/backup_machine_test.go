package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

var journalBytes = flag.Int64("journal-bytes", 1<<20, "the size of the state machine that a test backs up")

// journal is a state machine in one file, which starts with the last index. A command appends that many random bytes,
// and returns the checksum of the contents. It has no Prune.
type journal struct{ file *os.File }

const journalHeaderBytes = 8

func openJournal(dir string) (journal, error) {
	file, err := os.OpenFile(filepath.Join(dir, "journal"), os.O_RDWR|os.O_CREATE, 0o600)
	return journal{file}, err
}

func (j journal) Sync() error  { return j.file.Sync() }
func (j journal) Close() error { return j.file.Close() }

func (j journal) Applied() (uint64, error) {
	var header [journalHeaderBytes]byte
	if _, err := j.file.ReadAt(header[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	return binary.BigEndian.Uint64(header[:]), nil
}

func (j journal) Apply(command statemachine.Command[int64]) (uint32, error) {
	if command.Value < 0 {
		return 0, errors.New("the size is negative")
	}
	_, indexErr := j.file.WriteAt(binary.BigEndian.AppendUint64(nil, command.Index), 0)
	end, seekErr := j.file.Seek(0, io.SeekEnd)
	_, appendErr := io.CopyN(j.file, rand.NewChaCha8([32]byte{}), command.Value)
	sum := crc32.NewIEEE()
	_, readErr := io.Copy(sum, io.NewSectionReader(j.file, journalHeaderBytes, end+command.Value))
	return sum.Sum32(), errors.Join(indexErr, seekErr, appendErr, readErr)
}

func (j journal) Checksum() (uint64, error) {
	end, seekErr := j.file.Seek(0, io.SeekEnd)
	sum := crc32.NewIEEE()
	_, readErr := io.Copy(sum, io.NewSectionReader(j.file, journalHeaderBytes, end))
	return uint64(sum.Sum32()), errors.Join(seekErr, readErr)
}

func (j journal) Snapshot() func(string) error {
	last, indexErr := j.Applied()
	end, seekErr := j.file.Seek(0, io.SeekEnd)
	return func(dir string) error {
		saved, err := openJournal(dir)
		if err != nil {
			return err
		}
		header := bytes.NewReader(binary.BigEndian.AppendUint64(nil, last))
		contents := io.NewSectionReader(j.file, journalHeaderBytes, max(end-journalHeaderBytes, 0))
		_, err = io.Copy(saved.file, io.MultiReader(header, contents))
		return errors.Join(indexErr, seekErr, err, saved.Close())
	}
}

// journalNode is a cluster of one node with the machine "journal".
type journalNode struct {
	t       *testing.T
	addr    string
	journal *statemachine.Set[journal, int64, uint32]
}

func startJournalNode(t *testing.T, partitions int) *journalNode {
	n := &journalNode{t: t}
	config := &clusterkit.Config{PartitionCount: partitions, ReplicationFactor: 1}
	ck := startNode(t, clusterkit.Options{NodeID: "node-1", Config: config}, func(ck *clusterkit.ClusterKit) {
		n.journal = statemachine.New(ck, "journal", openJournal,
			statemachine.WithTimeout(3*time.Minute), statemachine.WithApplyTimeout(time.Minute))
	})
	n.addr = ck.Snapshot().Node("node-1").IP
	if err := ck.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *journalNode) append(size int64) (sum uint32) {
	n.t.Helper()
	sum, err := n.journal.Propose(n.t.Context(), "key", size)
	if err != nil {
		n.t.Fatal(err)
	}
	return sum
}

func (n *journalNode) restore(wantCode int, want, file, flags string) {
	n.t.Helper()
	args := append([]string{"restore", file, "--addr", n.addr}, strings.Fields(flags)...)
	code, stdout, stderr := runCLI(n.t.Context(), args...)
	if code != wantCode || !strings.Contains(stdout+stderr, want) {
		n.t.Fatalf("%q: got exit %d and %q, want exit %d and %q", args, code, stdout+stderr, wantCode, want)
	}
}

// backUp writes a backup to a file, without holding it in memory.
func (n *journalNode) backUp() (path string) {
	n.t.Helper()
	return writeFile(n.t, func(file io.Writer) error {
		var command backupCmd
		command.Addr.Base = &url.URL{Scheme: "http", Host: n.addr}
		return command.Run(&env{now: fixedNow, ctx: n.t.Context(), stdout: file, stderr: io.Discard})
	})
}

func writeFile(t *testing.T, write func(io.Writer) error) (path string) {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "backup"))
	if err == nil {
		err = errors.Join(write(file), file.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return file.Name()
}

// withoutPartition returns a backup whose checksum is right, but which lacks the machine's archive of partition 1.
func withoutPartition(t *testing.T, path string) string {
	return writeFile(t, func(out io.Writer) error {
		in, err := os.Open(path)
		if err != nil {
			return err
		}
		defer in.Close()
		writer, err := backup.NewWriter(out, backup.Header{ClusterID: "source"})
		if err != nil {
			return err
		}
		_, _, err = backup.Read(in, func(chunk backup.Chunk) error {
			parsed, err := tablebackup.Parse(chunk.Data)
			if err != nil {
				return err
			}
			parsed.Parts = slices.DeleteFunc(parsed.Parts, func(part tablebackup.Part) bool {
				return part.Snapshot.Machine.Name != "" && part.Snapshot.Partition == 1
			})
			chunk.Data, err = json.Marshal(parsed)
			return errors.Join(err, writer.Add(chunk))
		})
		return errors.Join(err, writer.Finish())
	})
}

func TestRestore_IncludesStateMachines(t *testing.T) {
	t.Parallel()
	source, target := startJournalNode(t, 2), startJournalNode(t, 2)
	want := source.append(*journalBytes)
	file := source.backUp()
	wantRestored := func() {
		t.Helper()
		if got := target.append(0); got != want {
			t.Fatalf("the restored machine has the checksum %x, want %x", got, want)
		}
	}
	_, stdout, _ := runCLI(t.Context(), "verify-backup", file)
	wantContains(t, "the description", stdout, "STATE MACHINE  CODEC  PARTITIONS  SIZE\njournal        cbor   2 ")

	incomplete := withoutPartition(t, file)
	_, _, stderr := runCLI(t.Context(), "verify-backup", incomplete)
	wantContains(t, "the error", stderr, `each partition of state machine "journal"`)
	target.restore(exitFailed, "each partition", incomplete, "")
	startJournalNode(t, 4).restore(exitFailed, "give it a Prune method", file, "")

	target.restore(exitOK, "custom data and 1 state machine from", file, "")
	wantRestored()
	target.append(1)
	target.restore(exitFailed, `"journal" has already had commands`, file, "--table journal")
	target.restore(exitOK, "Restored 1 state machine from", file, "--table journal --as copy")

	// No node declares the copy, and the next backup has it all the same.
	second := target.backUp()
	target.restore(exitOK, "journal", second, "--table copy --as journal --overwrite")
	wantRestored()
}

func TestMachineUpgrade_NeedsABuildWithTheVersion(t *testing.T) {
	t.Parallel()
	n := startJournalNode(t, 2)
	if code, _, stderr := runCLI(t.Context(), "machine", "upgrade", "journal", "1", "--addr", n.addr); code != exitOK {
		t.Errorf("the version in force is refused: %s", stderr)
	}
	_, _, stderr := runCLI(t.Context(), "machine", "upgrade", "journal", "2", "--addr", n.addr)
	wantContains(t, "the error", stderr, `version 2 of state machine "journal" is not supported by`)
}

func TestBackup_SaysThatItIsIncomplete(t *testing.T) {
	t.Parallel()
	n := startJournalNode(t, 2)
	if _, err := n.journal.Propose(t.Context(), "key", -1); err == nil {
		t.Fatal("the machine has not stopped")
	}
	code, backup, stderr := runCLI(t.Context(), "backup", "--addr", n.addr)
	if code != exitIncomplete {
		t.Errorf("got exit %d, want %d", code, exitIncomplete)
	}
	wantContains(t, "the error", stderr, "incomplete", "the size is negative")
	file := writeFile(t, func(out io.Writer) error {
		_, err := io.WriteString(out, backup)
		return err
	})
	_, stdout, _ := runCLI(t.Context(), "verify-backup", file)
	wantContains(t, "the description", stdout, `incomplete: state machine "journal"`)
	n.restore(exitIncomplete, "Restored the settings", file, "--overwrite")
	n.restore(exitFailed, "never replaces", file, "--overwrite --partial")
	n.restore(exitOK, "start empty", file, "--table journal --as copy --partial")
}
