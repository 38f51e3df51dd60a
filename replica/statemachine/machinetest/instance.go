package machinetest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// instance is an open machine, which has applied checker.log[:position].
type instance[M statemachine.Machine[C, R], C, R any] struct {
	checker  *checker[M, C, R]
	machine  M
	dir      string
	position int
	isOpen   bool
}

func implements[M, I any]() bool { return reflect.TypeFor[M]().Implements(reflect.TypeFor[I]()) }

// withNew calls use with a new machine that has advanced to a position, and then closes it.
func (c *checker[M, C, R]) withNew(position int, use func(*instance[M, C, R]) error) error {
	dir, err := os.MkdirTemp(c.root, "")
	if err != nil {
		return err
	}
	return c.with(dir, 0, 0, func(m *instance[M, C, R]) error {
		if err := m.advance(position); err != nil {
			return err
		}
		return use(m)
	})
}

// with opens a directory whose position must be between lowest and highest, calls use, and closes the machine.
func (c *checker[M, C, R]) with(dir string, lowest, highest int, use func(*instance[M, C, R]) error) (err error) {
	m := &instance[M, C, R]{checker: c, dir: dir}
	defer func() { err = cmp.Or(err, m.close()) }()
	if err := m.open(lowest, highest); err != nil {
		return err
	}
	return use(m)
}

func (m *instance[M, C, R]) open(lowest, highest int) (err error) {
	c := m.checker
	if m.machine, err = c.open(m.dir); err != nil {
		return fmt.Errorf("open: %w", err)
	}
	m.isOpen = true
	applied, err := m.machine.Applied()
	if err != nil {
		return fmt.Errorf("the call of Applied: %w", err)
	}
	for position := lowest; position <= highest; position++ {
		if c.indexAt(position) == applied {
			m.position = position
			return nil
		}
	}
	want := c.describeIndex(c.indexAt(lowest))
	if highest > lowest {
		want += " or a later one, up to " + c.describeIndex(c.indexAt(highest))
	}
	return fmt.Errorf("after open, Applied returns %s, want %s\nStore all 63 bits of the Index together with the state",
		c.describeIndex(applied), want)
}

func (m *instance[M, C, R]) close() error {
	if !m.isOpen {
		return nil
	}
	m.isOpen = false
	return failedCall("Close", m.machine.Close())
}

// failedCall names the method that has returned err, unless that is nil.
func failedCall(method string, err error) error {
	if err != nil {
		return fmt.Errorf("the call of %s: %w", method, err)
	}
	return nil
}

// restore continues with a machine that has opened a snapshot of this one.
func (m *instance[M, C, R]) restore() error {
	dir, err := m.save()
	if err = cmp.Or(err, m.close(), os.RemoveAll(m.dir)); err != nil {
		return err
	}
	m.dir = dir
	return m.open(m.position, m.position)
}

// restart does what a node does when it stops and starts.
func (m *instance[M, C, R]) restart() error {
	syncer, ok := any(m.machine).(statemachine.Syncer)
	if !ok {
		return m.restore()
	}
	if err := cmp.Or(failedCall("Sync", syncer.Sync()), m.close()); err != nil {
		return err
	}
	return m.open(m.position, m.position)
}

// save returns a new directory with a snapshot.
func (m *instance[M, C, R]) save() (string, error) {
	saved := snapshot{save: m.machine.Snapshot()}
	saved.write(m.checker.root)
	return saved.copy(m.checker.root)
}

// migrate brings the machine to the version of its next command. Like a node, it opens the state before and after.
func (m *instance[M, C, R]) migrate() error {
	from, to := m.checker.versionAt(m.position), m.checker.versionAt(m.position+1)
	if from == to || !implements[M, statemachine.Migrator]() {
		return nil
	}
	if err := m.restart(); err != nil {
		return err
	}
	for version := from + 1; version <= to; version++ {
		if err := any(m.machine).(statemachine.Migrator).Migrate(version); err != nil {
			return fmt.Errorf("the call of Migrate(%d): %w", version, err)
		}
	}
	return failedCall("Migrate", m.restart())
}

// versionAt returns the version of the state at a position.
func (c *checker[M, C, R]) versionAt(position int) int {
	if position == 0 {
		return 1
	}
	return c.log[position-1].Version
}

// endOfVersion returns the last position that has the same version as the given one.
func (c *checker[M, C, R]) endOfVersion(position int) int {
	for position < len(c.log) && c.log[position].Version == c.versionAt(position) {
		position++
	}
	return position
}

// indexAt returns what Applied must return at a position.
func (c *checker[M, C, R]) indexAt(position int) uint64 {
	if position == 0 {
		return 0
	}
	return c.log[position-1].Index
}

func (c *checker[M, C, R]) describeIndex(index uint64) string {
	hasIndex := func(command statemachine.Command[[]byte]) bool { return command.Index == index }
	if i := slices.IndexFunc(c.log, hasIndex); i >= 0 {
		return fmt.Sprintf("%d (the Index of %s)", index, c.describeCommand(i))
	}
	return fmt.Sprint(index)
}

func (c *checker[M, C, R]) describeCommand(i int) string {
	return fmt.Sprintf("commands[%d] for the key %q", i, c.log[i].Key)
}

// recordRest applies the remaining commands one by one. Their results and the states become what the checker wants.
func (m *instance[M, C, R]) recordRest() error {
	c := m.checker
	for {
		state, err := m.state()
		if err = cmp.Or(err, m.checkApplied()); err != nil {
			return err
		}
		c.wantStates = append(c.wantStates, state)
		if m.position == len(c.log) {
			return nil
		}
		results, err := m.applyBatch(m.position+1, nil)
		if err != nil {
			return err
		}
		c.wantResults = append(c.wantResults, results...)
	}
}

// advance applies the commands up to a position, in one batch for each version.
func (m *instance[M, C, R]) advance(to int) error {
	for m.position < to {
		if err := m.checkBatch(min(to, m.checker.endOfVersion(m.position+1))); err != nil {
			return err
		}
	}
	return nil
}

// step is advance with one command in each batch.
func (m *instance[M, C, R]) step(to int) error {
	for m.position < to {
		if err := m.checkBatch(m.position + 1); err != nil {
			return err
		}
	}
	return nil
}

// checkBatch applies the commands up to a position in one batch, and compares the machine with the first run.
func (m *instance[M, C, R]) checkBatch(to int) error {
	c, from := m.checker, m.position
	results, err := m.applyBatch(to, nil)
	if err != nil {
		return err
	}
	for i, encoded := range results {
		if bytes.Equal(encoded, c.wantResults[from+i]) {
			continue
		}
		// Equal values need not have the same encoding.
		got, gotErr := c.results.Decode(encoded)
		want, wantErr := c.results.DecodeAll(c.wantResults[from+i])
		if err := cmp.Or(gotErr, wantErr); err != nil {
			return fmt.Errorf("decode the result of %s: %w", c.describeCommand(from+i), err)
		}
		if !reflect.DeepEqual(got, want) {
			return fmt.Errorf("the result of %s differs:\n      now: %+v\nfirst run: %+v",
				c.describeCommand(from+i), got, want)
		}
	}
	return cmp.Or(m.checkApplied(), m.checkState())
}

// applyBatch applies the commands up to a position, and returns their encoded results. If last is not nil, the function
// that Batch gets ends with it. The commands have one version.
func (m *instance[M, C, R]) applyBatch(to int, last func() error) (results [][]byte, err error) {
	if err := m.migrate(); err != nil {
		return nil, err
	}
	applyErr := errors.New("the function that Batch was given has not returned: call it, and do not recover its panic")
	apply := func() error {
		if results, applyErr = m.applyEach(to); applyErr == nil && last != nil {
			applyErr = last()
		}
		return applyErr
	}
	err = guard.WithStack(guard.Call(func() error {
		if batcher, ok := any(m.machine).(statemachine.Batcher); ok {
			return batcher.Batch(apply)
		}
		return apply()
	}))
	m.position = to
	return results, cmp.Or(err, applyErr)
}

func (m *instance[M, C, R]) applyEach(to int) (results [][]byte, err error) {
	c := m.checker
	for i := m.position; i < to; i++ {
		command := c.log[i]
		value, err := c.commands.DecodeAll(command.Value)
		if err != nil {
			return nil, fmt.Errorf("decode %s: %w", c.describeCommand(i), err)
		}
		result, err := m.machine.Apply(statemachine.Command[C]{
			Index: command.Index, Time: command.Time, Version: command.Version, Key: command.Key, Value: value,
		})
		if err != nil {
			return nil, fmt.Errorf("applying %s has failed: %w\n"+
				"An error stops the replica: return a rejection as a result", c.describeCommand(i), err)
		}
		encoded, err := c.results.Encode(result)
		if err = cmp.Or(err, tableerr.CheckSize("result", encoded)); err != nil {
			return nil, fmt.Errorf("encode the result of %s: %w", c.describeCommand(i), err)
		}
		results = append(results, encoded)
	}
	return results, nil
}

func (m *instance[M, C, R]) prune(keep func(key string) bool) error {
	if err := any(m.machine).(statemachine.Pruner).Prune(keep); err != nil {
		return fmt.Errorf("the call of Prune: %w", err)
	}
	return m.checkApplied()
}

func (m *instance[M, C, R]) checkApplied() error {
	applied, err := m.machine.Applied()
	if err != nil {
		return fmt.Errorf("the call of Applied: %w", err)
	}
	if c := m.checker; applied != c.indexAt(m.position) {
		return fmt.Errorf("the call of Applied returns %s, want %s\n"+
			"Store the Index of each command, also of a rejected one. Indexes have gaps, and need 63 bits",
			c.describeIndex(applied), c.describeIndex(c.indexAt(m.position)))
	}
	return nil
}

// state returns all that the machine shows of its state, which may be nothing.
func (m *instance[M, C, R]) state() (state string, err error) {
	if m.checker.describe != nil {
		if state, err = m.checker.describe(m.machine); err != nil {
			return "", fmt.Errorf("the function of WithState: %w", err)
		}
	}
	if m.checker.usesChecksum {
		sum, err := any(m.machine).(statemachine.Checksummer).Checksum()
		if err != nil {
			return "", fmt.Errorf("the call of Checksum: %w", err)
		}
		state = fmt.Sprintf("checksum %016x %s", sum, state)
	}
	return state, nil
}

func (m *instance[M, C, R]) checkState() error {
	got, err := m.state()
	if want := m.checker.wantStates[m.position]; err == nil && got != want {
		when := "of a new machine"
		if m.position > 0 {
			when = fmt.Sprintf("after commands[%d]", m.position-1)
		}
		return fmt.Errorf("the state %s differs:\n      now: %s\nfirst run: %s", when, got, want)
	}
	return err
}
