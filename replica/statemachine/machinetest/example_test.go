package machinetest_test

import (
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

// Counter is a machine with a mistake: its snapshot has the index of one moment, and the total of a later one.
type Counter struct {
	last  uint64
	total uint64
}

func openCounter(dir string) (*Counter, error) {
	c := &Counter{}
	saved, err := os.ReadFile(filepath.Join(dir, "counter"))
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	} else if err != nil {
		return nil, err
	}
	_, err = fmt.Sscan(string(saved), &c.last, &c.total)
	return c, err
}

func (c *Counter) Applied() (uint64, error)  { return c.last, nil }
func (c *Counter) Checksum() (uint64, error) { return c.total, nil }
func (c *Counter) Close() error              { return nil }

func (c *Counter) Apply(command statemachine.Command[uint64]) (uint64, error) {
	c.last = command.Index
	c.total += command.Value
	return c.total, nil
}

func (c *Counter) Snapshot() func(dir string) error {
	last := c.last // The total must be copied here too.
	return func(dir string) error {
		return os.WriteFile(filepath.Join(dir, "counter"), fmt.Append(nil, last, c.total), 0o600)
	}
}

func ExampleCheck() {
	dir, err := os.MkdirTemp("", "machinetest-example")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	t := printingT{dir: dir} // A test passes its *testing.T.

	commands := []statemachine.Command[uint64]{{Key: "a", Value: 1}, {Key: "a", Value: 10}, {Key: "a", Value: 100}}
	describe := func(c *Counter) (string, error) { return fmt.Sprint("total ", c.total), nil }
	machinetest.Check(t, openCounter, commands, machinetest.WithState(describe))
	// Output:
	// machinetest: Snapshot: with commands between Snapshot and save: after open, the state after commands[0] differs:
	//       now: checksum 000000000000006f total 111
	// first run: checksum 0000000000000001 total 1
	// The state must have exactly the commands up to Applied
}

func ExampleWithHistory() {
	dir, err := os.MkdirTemp("", "machinetest-example")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	t := printingT{dir: dir} // A test passes its *testing.T.

	// This passes once a run with MACHINETEST_RECORD=1 has created the first recording.
	machinetest.Check(t, openDatabase(""), deposits(), machinetest.WithHistory("testdata"))
	// Output:
	// machinetest: the history: testdata has no recording of these commands: run the test with MACHINETEST_RECORD=1
}

// printingT prints the failure that would end a test.
type printingT struct {
	testing.TB
	dir string
}

func (t printingT) Helper()                           {}
func (t printingT) TempDir() string                   { return t.dir }
func (t printingT) Fatalf(format string, args ...any) { fmt.Printf(format, args...) }
