package machinetest

import (
	"archive/zip"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

const recordVariable = "MACHINETEST_RECORD"

// recordedStep is one position of a first run, and the command that has led there. A recording is a JSON array of them,
// whose first element has no command. Keys and states are bytes, because JSON would replace invalid UTF-8 in a string.
type recordedStep struct {
	Index   uint64    `json:"index,omitzero,string"`
	Time    time.Time `json:"time,omitzero"`
	Version int       `json:"version,omitzero"`
	Key     []byte    `json:"key,omitzero"`
	Value   []byte    `json:"value,omitzero"`
	Result  []byte    `json:"result,omitzero"`
	State   []byte    `json:"state"`
	// Snapshot is a ZIP archive.
	Snapshot []byte `json:"snapshot,omitzero"`
}

// checkHistory records only after all recordings have passed, so that recording is no way around a failure.
func (c *checker[M, C, R]) checkHistory() error {
	names, err := fs.Glob(os.DirFS(c.history), "*.json")
	if err != nil {
		return err
	}
	isRecorded := false
	for _, name := range names {
		path := filepath.Join(c.history, name)
		earlier := *c
		if err := earlier.reproduce(path); err != nil {
			return fmt.Errorf("this build differs from the first run in %s: %w\n"+
				"Keep the old behavior, and make the change in a new version: see statemachine.WithVersion", path, err)
		}
		isRecorded = isRecorded || slices.EqualFunc(c.log, earlier.log, c.isSameCommand)
	}
	switch {
	case isRecorded:
		return nil
	case os.Getenv(recordVariable) != "1":
		return fmt.Errorf("%s has no recording of these commands: run the test with %s=1", c.history, recordVariable)
	}
	path, err := c.record()
	return cmp.Or(err, fmt.Errorf("%s is new: commit it, and run the test without %s", path, recordVariable))
}

// isSameCommand ignores the time, which defaults to the present.
func (c *checker[M, C, R]) isSameCommand(a, b statemachine.Command[[]byte]) bool {
	valueA, errA := c.commands.Decode(a.Value)
	valueB, errB := c.commands.Decode(b.Value)
	isSameValue := bytes.Equal(a.Value, b.Value) || cmp.Or(errA, errB) == nil && reflect.DeepEqual(valueA, valueB)
	return a.Key == b.Key && a.Version == b.Version && isSameValue
}

// reproduce replaces the checker's first run with a recording, and repeats it from the start and from each snapshot.
func (c *checker[M, C, R]) reproduce(path string) error {
	var steps []recordedStep
	encoded, err := os.ReadFile(filepath.Clean(path))
	if err = cmp.Or(err, json.Unmarshal(encoded, &steps)); err != nil {
		return err
	}
	if len(steps) <= minCommands {
		return errors.New("the file is not a recording")
	}
	c.log, c.wantResults, c.wantStates = nil, nil, []string{string(steps[0].State)}
	for _, step := range steps[1:] {
		c.log = append(c.log, statemachine.Command[[]byte]{
			Index: step.Index, Time: step.Time, Version: step.Version, Key: string(step.Key), Value: step.Value,
		})
		c.wantResults = append(c.wantResults, step.Result)
		c.wantStates = append(c.wantStates, string(step.State))
	}
	if err := c.withNew(0, func(m *instance[M, C, R]) error { return m.step(len(c.log)) }); err != nil {
		return err
	}
	for position, step := range steps {
		if step.Snapshot == nil {
			continue
		}
		dir, err := unzip(step.Snapshot, c.root)
		if err == nil {
			err = c.checkResumes(dir, position, position)
		}
		if err != nil {
			return fmt.Errorf("with its snapshot, %w", err)
		}
	}
	return nil
}

// record writes the first run into a file that is named after its contents, so it replaces no other recording.
func (c *checker[M, C, R]) record() (path string, err error) {
	steps := []recordedStep{{State: []byte(c.wantStates[0])}}
	for i, command := range c.log {
		step := recordedStep{
			Index: command.Index, Time: command.Time, Version: command.Version, Key: []byte(command.Key),
			Value: command.Value, Result: c.wantResults[i], State: []byte(c.wantStates[i+1]),
		}
		// The last commands often delete data, so a snapshot at the end of each version is not enough.
		position := i + 1
		endsHere := func(s span) bool { return s.to == position }
		if position == c.endOfVersion(position) || slices.ContainsFunc(c.spans(), endsHere) {
			if step.Snapshot, err = c.zipSnapshot(position); err != nil {
				return "", err
			}
		}
		steps = append(steps, step)
	}
	encoded, err := json.MarshalIndent(steps, "", "\t")
	if err = cmp.Or(err, os.MkdirAll(c.history, 0o750)); err != nil {
		return "", err
	}
	path = filepath.Join(c.history, fmt.Sprintf("v%d-%08x.json", c.versionAt(len(c.log)), crc32.ChecksumIEEE(encoded)))
	return path, os.WriteFile(path, append(encoded, '\n'), 0o600)
}

func (c *checker[M, C, R]) zipSnapshot(position int) ([]byte, error) {
	var zipped bytes.Buffer
	err := c.withNew(position, func(m *instance[M, C, R]) error {
		dir, err := m.save()
		if err != nil {
			return err
		}
		archive := zip.NewWriter(&zipped)
		return errors.Join(archive.AddFS(os.DirFS(dir)), archive.Close())
	})
	return zipped.Bytes(), err
}

func unzip(zipped []byte, root string) (dir string, err error) {
	archive, err := zip.NewReader(bytes.NewReader(zipped), int64(len(zipped)))
	if err != nil {
		return "", err
	}
	if dir, err = os.MkdirTemp(root, ""); err != nil {
		return "", err
	}
	return dir, os.CopyFS(dir, archive)
}
