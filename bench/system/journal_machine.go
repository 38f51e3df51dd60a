package system

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// These systems are state machines for tests of faults. They keep the shortest log that the library allows, so they
// sync and trim after every few commands, and a node that returns after a second often needs a snapshot.
var (
	// SnapshotMachine lives in memory. It never syncs a file, because the library must do that for it.
	SnapshotMachine = ofEditedMachine("machine-snapshot", openEditedMap)
	// JournalMachine appends each command to a file, and syncs that only when the library calls Sync.
	JournalMachine = ofEditedMachine("machine-journal", openJournal)
)

const (
	journalFile = "journal"
	shortestLog = 1 << 10
)

type editedMachine interface {
	statemachine.Machine[edit, struct{}]
	get(key string) string
}

func ofEditedMachine[M editedMachine](name string, open func(dir string) (M, error)) cluster.System {
	return OfMachine(name, open,
		func(_ context.Context, m M, key string) (string, error) { return m.get(key), nil },
		func(c MachineClient[edit, struct{}]) cluster.Client { return editClient{c} },
		statemachine.WithRetainBytes(shortestLog))
}

// edit is a command. It replaces the value of its key, or appends to it. The value "" means that the key is absent.
type edit struct {
	Value   string
	Appends bool
}

// journalLine is a line of JSON in journalFile. It has the new values of some keys, and the command that they follow.
// A snapshot is a single line with all keys.
type journalLine struct {
	Index  uint64
	Values map[string]string
}

func (l journalLine) encode() []byte {
	encoded, _ := json.Marshal(l) // Numbers and strings always have an encoding.
	return append(encoded, '\n')
}

// editedMap is a state machine in memory.
type editedMap struct{ state journalLine }

func openEditedMap(dir string) (*editedMap, error) {
	m, _, err := readJournal(dir)
	return m, err
}

// readJournal returns the state in a directory, and the length of the lines that it has used. It stops at a line that a
// power failure has torn. The library notices if that line was synced, because Applied is then too low.
func readJournal(dir string) (m *editedMap, length int64, err error) {
	content, err := os.ReadFile(filepath.Join(dir, journalFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, 0, err
	}
	m = &editedMap{state: journalLine{Values: make(map[string]string)}}
	for encoded := range bytes.Lines(content) {
		var line journalLine
		if !bytes.HasSuffix(encoded, []byte("\n")) || json.Unmarshal(encoded, &line) != nil {
			break
		}
		m.state.Index = line.Index
		maps.Copy(m.state.Values, line.Values)
		length += int64(len(encoded))
	}
	return m, length, nil
}

func (m *editedMap) get(key string) string { return m.state.Values[key] }

func (m *editedMap) Applied() (uint64, error) { return m.state.Index, nil }

func (m *editedMap) Apply(c statemachine.Command[edit]) (struct{}, error) {
	if c.Value.Appends {
		m.state.Values[c.Key] += c.Value.Value
	} else {
		m.state.Values[c.Key] = c.Value.Value
	}
	m.state.Index = c.Index
	return struct{}{}, nil
}

func (m *editedMap) Snapshot() func(dir string) error {
	frozen := journalLine{Index: m.state.Index, Values: maps.Clone(m.state.Values)}
	return func(dir string) error { return os.WriteFile(filepath.Join(dir, journalFile), frozen.encode(), 0o600) }
}

func (m *editedMap) Prune(keep func(key string) bool) error {
	maps.DeleteFunc(m.state.Values, func(key, _ string) bool { return !keep(key) })
	return nil
}

func (m *editedMap) Checksum() (uint64, error) {
	return uint64(crc32.ChecksumIEEE(m.state.encode())), nil // JSON sorts the keys.
}

func (*editedMap) Close() error { return nil }

// journal is an editedMap with Sync. Like a database that does not sync its commits, it finds all commands again after
// a kill, and loses the last ones in a power failure.
type journal struct {
	*editedMap
	dir  string
	file *os.File
}

func openJournal(dir string) (*journal, error) {
	m, length, err := readJournal(dir)
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(filepath.Join(dir, journalFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	if err := file.Truncate(length); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &journal{editedMap: m, dir: dir, file: file}, nil
}

func (j *journal) Apply(c statemachine.Command[edit]) (struct{}, error) {
	result, applyErr := j.editedMap.Apply(c)
	_, err := j.file.Write(journalLine{Index: c.Index, Values: map[string]string{c.Key: j.get(c.Key)}}.encode())
	return result, errors.Join(applyErr, err)
}

// Prune replaces the file atomically.
func (j *journal) Prune(keep func(key string) bool) error {
	path := filepath.Join(j.dir, journalFile)
	pruned, err := os.OpenFile(path+".new", os.O_CREATE|os.O_TRUNC|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	closeErr := j.file.Close()
	j.file = pruned
	pruneErr := j.editedMap.Prune(keep)
	_, err = pruned.Write(j.state.encode())
	if err := errors.Join(closeErr, pruneErr, err, pruned.Sync()); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// Sync also syncs the directory, because open or Prune may have created the file.
func (j *journal) Sync() error {
	dir, err := os.Open(j.dir)
	if err != nil {
		return err
	}
	return errors.Join(j.file.Sync(), dir.Sync(), dir.Close())
}

func (j *journal) Close() error { return j.file.Close() }

type editClient struct{ MachineClient[edit, struct{}] }

func (c editClient) Set(ctx context.Context, key, value string) error {
	_, err := c.Propose(ctx, key, edit{Value: value})
	return markNotApplied(err)
}

func (c editClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }

// Append implements cluster.Appender.
func (c editClient) Append(ctx context.Context, key, suffix string) error {
	_, err := c.Propose(ctx, key, edit{Value: suffix, Appends: true})
	return markNotApplied(err)
}
