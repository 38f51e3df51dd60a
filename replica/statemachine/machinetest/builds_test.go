package machinetest_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

// build is a database that doubles its balances in each migration. Its bug is how it differs from the first build.
type build struct {
	*database
	previousKey string // It is not stored, like the last row ID of a connection.
}

func openBuild(bug string) func(string) (*build, error) {
	return func(dir string) (*build, error) {
		if bug == "renames its files" {
			dir = filepath.Join(dir, "new")
		}
		d, err := openDatabase(bug)(dir)
		return &build{database: d}, errors.Join(err, os.MkdirAll(dir, 0o700))
	}
}

func (b *build) Snapshot() func(string) error {
	save := b.ledger.Snapshot()
	return func(dir string) error {
		if b.bug == "renames its files" {
			dir = filepath.Join(dir, "new")
		}
		return errors.Join(os.MkdirAll(dir, 0o700), save(dir))
	}
}

func (b *build) Apply(c statemachine.Command[deposit]) (int, error) {
	if b.bug == "charges a fee" || b.bug == "charges a fee from version 2" && c.Version >= 2 {
		c.Value.Amount--
	}
	result, err := b.database.Apply(c)
	if b.bug == "remembers the previous key" && c.Key == b.previousKey {
		result++
	}
	b.previousKey, b.Note = c.Key, c.Time.String()
	return result, err
}

func (b *build) Migrate(version int) error {
	for key := range b.Balances {
		b.Balances[key] *= 2
	}
	switch b.bug {
	case "migrates by the clock":
		b.Balances["a"] = time.Now().Second()
	case "migrates the index":
		b.Index = 0
	case fmt.Sprint("fails to migrate to ", version):
		return errors.New("no such column")
	}
	return b.commit()
}

func depositsWithVersion(position, version int) []statemachine.Command[deposit] {
	commands := deposits()
	commands[position].Version = version
	return commands
}

func TestCheck_FindsStateThatIsNotStoredAtEveryPosition(t *testing.T) {
	for position := 1; position <= 11; position++ {
		commands := deposits()
		commands[position-1].Key, commands[position].Key = "twice", "twice"
		expect(t, fmt.Sprint(position), func(t testing.TB) {
			machinetest.Check(t, openBuild("remembers the previous key"), commands)
		}, "after each command", fmt.Sprintf("the result of commands[%d]", position))
	}
}

func TestCheck_Migrates(t *testing.T) {
	for _, position := range []int{0, 1, 6, 12} {
		expect(t, fmt.Sprint("before command ", position), func(t testing.TB) {
			machinetest.Check(t, openBuild(""), depositsWithVersion(position, 3))
		})
	}
	for bug, want := range map[string][]string{
		"migrates by the clock": {"determinism", "commands[6]"},
		"migrates the index":    {"Migrate", "Applied returns 0,"},
		"fails to migrate to 2": {"Migrate(2)", "no such column"},
		"fails to migrate to 3": {"Migrate(3)", "no such column"},
	} {
		expect(t, bug, func(t testing.TB) { machinetest.Check(t, openBuild(bug), depositsWithVersion(6, 3)) }, want...)
	}
	commands := depositsWithVersion(6, 2)
	expect(t, "without Migrate", func(t testing.TB) { machinetest.Check(t, openLedger(""), commands, noChecksum) })
	commands[8].Version = 1
	expect(t, "a lower version", func(t testing.TB) { machinetest.Check(t, openBuild(""), commands) }, "lowers")
}

func TestCheck_ComparesWithEarlierBuilds(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "history")
	commands := deposits()
	check := func(bug string, files int, want ...string) {
		t.Helper()
		expect(t, bug, func(t testing.TB) {
			time.Sleep(time.Duration(len(bug)) * time.Hour) // Each build runs at another time.
			machinetest.Check(t, openBuild(bug), commands, machinetest.WithHistory(dir))
		}, want...)
		if entries, _ := os.ReadDir(dir); len(entries) != files {
			t.Fatalf("%s: there are %d recordings, want %d", bug, len(entries), files)
		}
	}
	t.Setenv("MACHINETEST_RECORD", "")
	check("", 0, "no recording", "MACHINETEST_RECORD=1")
	t.Setenv("MACHINETEST_RECORD", "1")
	check("", 1, "commit it")
	check("charges a fee", 1, "this build differs", "the result of commands[0]")
	check("renames its files", 1, "with its snapshot", "Applied returns 0,")
	check("charges a fee from version 2", 1)

	commands[6].Version = 2
	check("charges a fee", 1, "this build differs")
	check("charges a fee from version 2", 2, "commit it")
	t.Setenv("MACHINETEST_RECORD", "")
	check("charges a fee from version 2", 2)
	check("", 2, "v2-", "the result of commands[6]")
	commands[0].Value.Amount++
	check("charges a fee from version 2", 2, "no recording")

	if err := os.WriteFile(filepath.Join(dir, "empty.json"), []byte("[]"), 0o600); err != nil {
		t.Fatal(err)
	}
	check("", 3, "not a recording")
	expect(t, "no state", func(t testing.TB) {
		machinetest.Check(t, openLedger(""), commands, noChecksum, machinetest.WithHistory(dir))
	}, "needs the state")
}
