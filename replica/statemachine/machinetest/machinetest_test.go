package machinetest_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

type deposit struct{ Amount int }

// noChecksum is for the ledger, with which the tests show what results and WithState find on their own.
var noChecksum = machinetest.WithoutChecksum()

func deposits() (commands []statemachine.Command[deposit]) {
	for i, key := range strings.Split("a b c d a b c d e a b e", " ") {
		commands = append(commands, statemachine.Command[deposit]{Key: key, Value: deposit{i + 1}})
	}
	return append(commands, statemachine.Command[deposit]{Key: "a", Value: deposit{-1000}})
}

type ledgerState struct {
	Index    uint64
	Balances map[string]int
	Note     string
}

// ledger is a machine in memory. It is correct unless it has a bug, which names the one mistake that it makes.
type ledger struct {
	ledgerState
	bug, dir string
	// lastSnapshot is the directory of the last save.
	mu           sync.Mutex
	lastSnapshot string
}

func openLedger(bug string) func(string) (*ledger, error) {
	return func(dir string) (*ledger, error) {
		l := &ledger{bug: bug, dir: dir, ledgerState: ledgerState{Balances: map[string]int{}}}
		data, err := os.ReadFile(filepath.Join(dir, "state"))
		if errors.Is(err, fs.ErrNotExist) {
			return l, nil
		}
		return l, errors.Join(err, json.Unmarshal(data, &l.ledgerState))
	}
}

func (s ledgerState) write(dir string) error {
	data, err := json.Marshal(s)
	return errors.Join(err, os.WriteFile(filepath.Join(dir, "state"), data, 0o600))
}

func (l *ledger) describe() (string, error) { return fmt.Sprint(l.Balances, l.Note), nil }
func (l *ledger) Applied() (uint64, error)  { return l.Index, nil }

func (l *ledger) Close() error {
	if l.bug == "changes a saved snapshot" && l.lastSnapshot != "" {
		_ = l.write(l.lastSnapshot) // The directory may be gone.
	}
	return nil
}

func (l *ledger) Apply(c statemachine.Command[deposit]) (int, error) {
	if l.Balances[c.Key]+c.Value.Amount < 0 {
		switch l.bug {
		case "rejects with an error":
			return 0, errors.New("overdraft")
		case "panics":
			panic("overdraft")
		case "forgets the index of a rejection":
			return -1, nil
		}
		l.Index = c.Index
		return -1, nil
	}
	previous := l.Index
	l.Index = c.Index
	l.Balances[c.Key] += c.Value.Amount
	switch l.bug {
	case "":
		l.Note = c.Time.String()
	case "stores the clock":
		l.Note = fmt.Sprint(time.Now().Unix())
	case "returns the clock":
		return int(time.Now().Unix()), nil
	case "compares a deadline with the clock":
		l.Note = fmt.Sprint(time.Since(c.Time) > time.Hour)
	case "depends on map order":
		for l.Note = range l.Balances {
		}
	case "has 32 bits":
		l.Index = uint64(uint32(c.Index))
	case "has a float":
		l.Index = uint64(float64(c.Index))
	case "counts commands":
		if previous != 0 {
			l.Index = previous + 1
		}
	}
	return l.Balances[c.Key], nil
}

func (l *ledger) Snapshot() func(string) error {
	state := l.ledgerState
	if l.bug != "does not clone" {
		state.Balances = maps.Clone(l.Balances)
	}
	return func(dir string) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.lastSnapshot = dir
		switch l.bug {
		case "saves no index":
			state.Index = 0
		case "saves a later index":
			state.Index = l.Index
		case "saves no balance of a":
			delete(state.Balances, "a")
		case "fails to save":
			return errors.New("no space")
		}
		return state.write(dir)
	}
}

// database is a ledger with every optional method. It writes its file at the end of each batch.
type database struct {
	*ledger
	// file guards the file against save, which includes later commands as the backup of a database does.
	file sync.Mutex
}

func openDatabase(bug string) func(string) (*database, error) {
	return func(dir string) (*database, error) {
		l, err := openLedger(bug)(dir)
		return &database{ledger: l}, err
	}
}

func (d *database) commit() error {
	d.file.Lock()
	defer d.file.Unlock()
	return d.write(d.dir)
}

func (d *database) Snapshot() func(string) error {
	if strings.HasPrefix(d.bug, "reopens") {
		return d.ledger.Snapshot()
	}
	return func(dir string) error {
		d.file.Lock()
		defer d.file.Unlock()
		return os.CopyFS(dir, os.DirFS(d.dir))
	}
}

func (d *database) Sync() error {
	if d.bug == "reopens at the last Sync" || d.bug == "reopens torn without Sync" {
		return d.commit()
	}
	return nil
}

func (d *database) Batch(apply func() error) error {
	before := d.ledgerState
	before.Balances = maps.Clone(d.Balances)
	switch d.bug {
	case "repeats its transaction":
		_ = apply()
		d.ledgerState = before
	case "counts batches":
		d.Note += "x"
	case "does not call apply":
		return nil
	case "commits after an error":
		return errors.Join(apply(), d.commit())
	case "commits after a panic":
		defer func() {
			if recovered := recover(); recovered != nil {
				_ = d.commit()
				panic(recovered)
			}
		}()
	case "reopens empty", "reopens at the last Sync":
		return apply()
	case "reopens with only the index", "reopens torn without Sync":
		err := apply()
		return errors.Join(err, ledgerState{Index: d.Index, Balances: map[string]int{}}.write(d.dir))
	}
	if err := apply(); err != nil {
		return err
	}
	return d.commit()
}

func (d *database) Checksum() (uint64, error) {
	h := fnv.New64a()
	_, err := fmt.Fprint(h, d.Balances, d.Note)
	return h.Sum64(), err
}

func (d *database) Prune(keep func(string) bool) error {
	deletesAny := false
	for key := range d.Balances {
		if keep(key) == (d.bug == "prunes the wrong half") {
			delete(d.Balances, key)
			deletesAny = true
		}
	}
	switch {
	case d.bug == "prunes the index":
		d.Index = 0
	case d.bug == "counts prunes" && !(keep("a") && keep("b")):
		d.Note += "x"
	case d.bug == "prunes by the clock" && deletesAny:
		time.Sleep(time.Second)
		d.Note = time.Now().String()
	}
	return d.commit()
}

// recorder keeps the failure of Check.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// expect runs check in virtual time. It must fail with each of the texts in want, or pass if there are none.
func expect(t *testing.T, name string, check func(testing.TB), want ...string) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			r := &recorder{TB: t}
			var running sync.WaitGroup
			running.Go(func() { check(r) })
			running.Wait()
			if len(want) == 0 && r.failure != "" {
				t.Errorf("Check refuses a correct machine: %s", r.failure)
			}
			for _, text := range want {
				if !strings.Contains(r.failure, text) {
					t.Errorf("Check reports %q, want %q in it", r.failure, text)
				}
			}
		})
	})
}

func TestCheck_FindsMistakesOfAMachineInMemory(t *testing.T) {
	for bug, want := range map[string][]string{
		"":                                 nil,
		"rejects with an error":            {"the first run", "commands[12]", "overdraft", "as a result"},
		"panics":                           {"the first run", "overdraft", "machinetest_test.go"},
		"forgets the index of a rejection": {"the first run", "Applied returns", "commands[11]"},
		"has 32 bits":                      {"the first run", "Applied returns 1,", "63 bits"},
		"has a float":                      {"the first run", "Applied returns"},
		"counts commands":                  {"the first run", "Applied returns", "commands[1]"},
		"stores the clock":                 {"determinism", "the state after commands[0]"},
		"returns the clock":                {"determinism", "the result of commands[0]"},
		"depends on map order":             {"determinism", "the state after"},
		"does not clone":                   {"Snapshot: with commands between", "the state after commands[4]"},
		"saves no index":                   {"a restore after each", "Applied returns 0,"},
		"saves a later index":              {"Snapshot: with commands between", "the state after commands[8]"},
		"saves no balance of a":            {"a restore after each", "the state after commands[0]"},
		"fails to save":                    {"a restore after each", "save: no space"},
		"changes a saved snapshot":         {"Snapshot", "the files have changed"},
	} {
		expect(t, bug, func(t testing.TB) {
			machinetest.Check(t, openLedger(bug), deposits(), noChecksum, machinetest.WithState((*ledger).describe))
		}, want...)
	}
}

func TestCheck_FindsMistakesOfADatabase(t *testing.T) {
	for bug, want := range map[string][]string{
		"":                            nil,
		"repeats its transaction":     nil,
		"reopens at the last Sync":    nil,
		"stores the clock":            {"determinism: in a new machine", "checksum"},
		"counts batches":              {"determinism: with other batches"},
		"does not call apply":         {"the first run", "call it"},
		"reopens empty":               {"a restart after each", "Applied returns 0,"},
		"reopens with only the index": {"a restart after each", "the state after commands[0]"},
		"reopens torn without Sync":   {"Close without Sync", "the state after commands[8]"},
		"commits after an error":      {"the rollback of Batch: after an error"},
		"commits after a panic":       {"the rollback of Batch: after a panic"},
		"prunes the wrong half":       {"Prune: when it keeps every key"},
		"prunes the index":            {"Prune", "Applied returns 0,"},
		"counts prunes":               {"Prune: when it is repeated"},
		"prunes by the clock":         {"Prune: it is not deterministic"},
	} {
		expect(t, bug, func(t testing.TB) { machinetest.Check(t, openDatabase(bug), deposits()) }, want...)
	}
}

func TestCheck_ComparesLaterResultsWithoutAState(t *testing.T) {
	expect(t, "correct", func(t testing.TB) { machinetest.Check(t, openLedger(""), deposits(), noChecksum) })
	expect(t, "wrong", func(t testing.TB) {
		machinetest.Check(t, openLedger("saves no balance of a"), deposits(), noChecksum)
	}, "a restore after each", `the result of commands[4] for the key "a"`)
}

func TestCheck_LongPauseFindsADeadline(t *testing.T) {
	expect(t, "a year", func(t testing.TB) {
		machinetest.Check(t, openDatabase("compares a deadline with the clock"), deposits(),
			machinetest.WithPause(365*24*time.Hour))
	}, "determinism")
}

// tornLedger saves the index and the balances at two times. That is wrong if commands are applied while save runs.
type tornLedger struct {
	*ledger
	state sync.Mutex
}

func (l *tornLedger) Apply(c statemachine.Command[deposit]) (int, error) {
	time.Sleep(time.Millisecond)
	l.state.Lock()
	defer l.state.Unlock()
	return l.ledger.Apply(c)
}

func (l *tornLedger) Snapshot() func(string) error {
	return func(dir string) error {
		l.state.Lock()
		index := l.Index
		l.state.Unlock()
		time.Sleep(time.Second)
		l.state.Lock()
		defer l.state.Unlock()
		return ledgerState{Index: index, Balances: l.Balances}.write(dir)
	}
}

func TestCheck_AppliesCommandsWhileSaveRuns(t *testing.T) {
	open := func(dir string) (*tornLedger, error) {
		l, err := openLedger("")(dir)
		return &tornLedger{ledger: l}, err
	}
	expect(t, "torn", func(t testing.TB) { machinetest.Check(t, open, deposits(), noChecksum) },
		"with commands while save runs")
}

// lossyCodec decodes every deposit as zero.
type lossyCodec struct{ replica.Codec }

func (lossyCodec) Name() string                { return "lossy" }
func (lossyCodec) Unmarshal([]byte, any) error { return nil }

func TestCheck_RefusesInvalidArguments(t *testing.T) {
	open := openLedger("")
	expect(t, "no Checksum", func(t testing.TB) { machinetest.Check(t, open, deposits()) }, "pass WithoutChecksum")
	expect(t, "few commands", func(t testing.TB) { machinetest.Check(t, open, deposits()[:2]) }, "at least 3")
	expect(t, "just enough commands", func(t testing.TB) { machinetest.Check(t, openDatabase(""), deposits()[:3]) })
	expect(t, "an index", func(t testing.TB) {
		machinetest.Check(t, open, append(deposits(), statemachine.Command[deposit]{Index: 7}), noChecksum)
	}, "commands[13] has an Index")
	expect(t, "the state of another type", func(t testing.TB) {
		machinetest.Check(t, open, deposits(), machinetest.WithState((*database).describe))
	}, "WithState")
	expect(t, "a codec that loses data", func(t testing.TB) {
		machinetest.Check(t, open, deposits(), noChecksum, machinetest.WithCodec(lossyCodec{replica.JSON}))
	}, "encode commands[0]")
}
