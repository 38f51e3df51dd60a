// Package machinetest checks a state machine in an ordinary test, without a cluster.
//
//	machinetest.Check(t, openLedger, []statemachine.Command[Deposit]{
//		{Key: "alice", Value: Deposit{Amount: 100}},
//		{Key: "bob", Value: Deposit{Amount: 5}},
//		{Key: "alice", Value: Deposit{Amount: -500}},
//		{Key: "alice", Value: Deposit{Amount: -30}},
//	})
//
// Suppose that the ledger's Snapshot forgets to clone its map. A cluster could run for weeks, until a node opens
// a snapshot that was saved under load, and applies 3 deposits twice. [Check] finds that in a second, because it
// applies commands between Snapshot and save, opens the snapshot, and compares it with the state that it should have.
//
// Check sees only what your commands reach. Include every kind of command, some that the machine rejects, and several
// keys. Run the test with -race too, which finds a save function that shares memory with Apply.
package machinetest

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// Option changes a call of Check. The zero value changes nothing.
type Option struct{ apply func(*options) }

type options struct {
	codec   replica.Codec
	pause   time.Duration
	history string
	// describe is the func(M) (string, error) of WithState, or nil.
	describe        any
	withoutChecksum bool
}

// WithCodec sets the encoding of commands. Pass the codec that the program passes to statemachine.WithCodec.
func WithCodec(codec replica.Codec) Option { return Option{func(o *options) { o.codec = codec }} }

// WithoutChecksum lets Check accept a machine that has no Checksum method, and ignore one that it has. Pass it if the
// program passes statemachine.WithoutChecksum. Unless you also pass WithState, Check then finds only a difference that
// shows in a later result.
func WithoutChecksum() Option { return Option{func(o *options) { o.withoutChecksum = true }} }

// WithState lets Check compare the states of machines, and show how they differ. describe returns the logical state as
// text, such as the sorted rows, or fmt.Sprint of a map. It must not change the machine.
func WithState[M any](describe func(M) (string, error)) Option {
	return Option{func(o *options) { o.describe = describe }}
}

// WithPause sets how long Check sleeps after its first run, so that the others see another clock. The default is 1 s,
// which finds an Apply that stores time.Now().Unix(). Inside synctest.Test, a pause of a year costs nothing, and also
// finds one that stores the date, or compares a deadline with the clock. A pause of 0 or less means none.
func WithPause(d time.Duration) Option { return Option{func(o *options) { o.pause = d }} }

// WithHistory makes Check compare this build with earlier ones, whose recordings are in dir, such as
// "testdata/history". A recording has commands, their results, the states and some snapshots. The build must open those
// snapshots, and reproduce the results and states. That finds a renamed field, or a library whose results changed.
//
// Check fails if no recording has its commands. Run the test once with MACHINETEST_RECORD=1 to add one, and commit it.
// That run fails too, so that a forgotten variable cannot hide a missing file. Check never changes a recording.
// The machine needs a Checksum method or WithState, whose output for an old version must stay the same.
func WithHistory(dir string) Option { return Option{func(o *options) { o.history = dir }} }

// Check fails the test with t.Fatal at the first rule of package statemachine that the machine breaks. open is the
// function that the program passes to statemachine.New, and gets directories below t.TempDir.
//
// commands has at least 3 elements, and Check does not change it. Set their Key and Value, and Time if it matters: it
// defaults to the present. Leave Index zero. Check assigns indexes that have gaps and need 63 bits, and passes each
// Value through the codec, as a cluster does. Version defaults to that of the previous command, and at first to 1.
// Check calls Migrate before a command that raises it.
//
// Check first applies the commands one by one, and records each result and each state. It then expects the same of:
//
//   - 32 new machines, with other batches and at a later time. That finds a dependence on the clock, on random numbers,
//     on the order of a map, or on where a batch ends.
//   - A machine that is restored from its snapshot after each command, and a Syncer that is reopened after each. That
//     finds a dependence on anything that is not stored, such as the LastInsertId of a connection.
//   - Snapshots, opened in another directory. Commands are applied between Snapshot and save, and while save runs.
//   - A Syncer that is closed without Sync, also after a Batch whose function has failed or panicked.
//   - A Pruner, for which a second Prune must change nothing, and none may change Applied.
//
// Check opens about 70 machines, and two more for each command, so pass tens or hundreds of commands.
// It cannot cut the power, so it does not find a Sync that makes nothing durable.
func Check[M statemachine.Machine[C, R], C, R any](
	t testing.TB, open func(dir string) (M, error), commands []statemachine.Command[C], options ...Option,
) {
	t.Helper()
	c, err := newChecker(t.TempDir(), open, commands, options)
	if err == nil {
		err = c.run()
	}
	if err != nil {
		t.Fatalf("machinetest: %v", err)
	}
}

const (
	// minCommands gives a snapshot one command before it, one during it, and one after it.
	minCommands = 3
	// firstIndex fits neither 32 bits nor a float64.
	firstIndex = 1<<62 + 1<<40 + 1
)

func newChecker[M statemachine.Machine[C, R], C, R any](
	root string, open func(string) (M, error), commands []statemachine.Command[C], list []Option,
) (*checker[M, C, R], error) {
	o := options{pause: time.Second}
	for _, option := range list {
		if option.apply != nil {
			option.apply(&o)
		}
	}
	describe, isForM := o.describe.(func(M) (string, error))
	switch {
	case open == nil:
		return nil, errors.New("the open function is nil")
	case len(commands) < minCommands:
		return nil, fmt.Errorf("there are %d commands: pass at least %d", len(commands), minCommands)
	case o.describe != nil && !isForM:
		return nil, fmt.Errorf("the function of WithState is a %T: pass a %T", o.describe, describe)
	case !o.withoutChecksum && !implements[M, statemachine.Checksummer]():
		return nil, fmt.Errorf("%v has no method Checksum() (uint64, error): "+
			"add it, or pass WithoutChecksum both here and to statemachine.New", reflect.TypeFor[M]())
	case o.history != "" && describe == nil && o.withoutChecksum:
		return nil, errors.New("a history needs the state: remove WithoutChecksum, or pass WithState")
	}

	c := &checker[M, C, R]{
		root: root, open: open, describe: describe, usesChecksum: !o.withoutChecksum,
		pause: o.pause, history: o.history,
	}
	if err := c.setCodecs(o.codec); err != nil {
		return nil, err
	}
	index, now := uint64(firstIndex), time.Now()
	for i, command := range commands {
		if command.Index != 0 {
			return nil, fmt.Errorf("commands[%d] has an Index: leave it zero", i)
		}
		version := cmp.Or(command.Version, c.versionAt(i))
		if version < c.versionAt(i) {
			return nil, fmt.Errorf("commands[%d] lowers the Version: sort the commands by version", i)
		}
		value, err := c.commands.Encode(command.Value)
		if err != nil {
			return nil, fmt.Errorf("encode commands[%d]: %w", i, err)
		}
		at := cmp.Or(command.Time, now.Add(time.Duration(i)*time.Microsecond))
		c.log = append(c.log, statemachine.Command[[]byte]{
			Index: index, Time: at.UTC(), Version: version, Key: command.Key, Value: value,
		})
		index += 2 + uint64(i%3)*1000
	}
	return c, nil
}
