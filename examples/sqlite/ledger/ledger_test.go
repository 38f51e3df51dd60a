package ledger

import (
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

var noon = time.Date(2026, 1, 15, 12, 0, 0, 0, time.UTC)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, dir string) *Ledger {
	t.Helper()
	ledger, err := Open(dir)
	check(t, err)
	t.Cleanup(func() { check(t, ledger.Close()) })
	return ledger
}

// deposit applies a command that adds one cent.
func deposit(ledger *Ledger, index uint64, tenant string) error {
	change := Change{ID: fmt.Sprint(index), Amount: 1}
	_, err := ledger.Apply(statemachine.Command[Change]{Index: index, Time: noon, Key: tenant, Value: change})
	return err
}

// state returns the ledger's index and the balance of a tenant.
func state(t *testing.T, ledger *Ledger, tenant string) (index uint64, balance int64) {
	t.Helper()
	index, err := ledger.Applied()
	check(t, err)
	account, err := ledger.Account(t.Context(), tenant)
	check(t, err)
	return index, account.Balance
}

func TestApply_FollowsTheRules(t *testing.T) {
	ledger := open(t, t.TempDir())
	index := uint64(1) << 62
	for _, step := range []struct {
		tenant string
		change Change
		want   Result
	}{
		{"acme", Change{ID: "rent", Amount: -1}, Result{Overdraft, 0}},
		{"acme", Change{ID: "sale", Amount: 100}, Result{Accepted, 100}},
		{"acme", Change{ID: "sale", Amount: 5}, Result{DuplicateEntry, 100}},
		{"acme", Change{ID: "rent", Amount: -130}, Result{Overdraft, 100}},
		{"acme", Change{ID: "rent", Amount: -100}, Result{Accepted, 0}},
		{"acme", Change{ID: "sale", Delete: true}, Result{Overdraft, 0}},
		{"acme", Change{ID: "rent", Delete: true, Amount: 7}, Result{Accepted, 100}},
		{"acme", Change{ID: "rent", Delete: true}, Result{UnknownEntry, 100}},
		{"acme", Change{ID: "huge", Amount: math.MaxInt64}, Result{Overflow, 100}},
		{"acme", Change{ID: "huge", Amount: math.MinInt64}, Result{Overdraft, 100}},
		{"bank", Change{ID: "sale", Amount: math.MaxInt64}, Result{Accepted, math.MaxInt64}},
		{"bank", Change{ID: "a\x00b", Amount: -1}, Result{Accepted, math.MaxInt64 - 1}},
		{"bank", Change{ID: "a\x00c", Amount: 1}, Result{Accepted, math.MaxInt64}},
		{"bank", Change{ID: "a\x00b", Delete: true}, Result{Overflow, math.MaxInt64}},
		{"acme", Change{ID: "fee", Parent: "sale"}, Result{NeedsUpgrade, 100}},
		{"", Change{}, Result{Accepted, 0}},
	} {
		index += 3
		command := statemachine.Command[Change]{Index: index, Time: noon, Key: step.tenant, Value: step.change}
		got, err := ledger.Apply(command)
		if err != nil || got != step.want {
			t.Errorf("%s %+v: got %v, %v; want %v", step.tenant, step.change, got, err, step.want)
		}
		if applied, balance := state(t, ledger, step.tenant); applied != index || balance != step.want.Balance {
			t.Errorf("%s %+v: stored index %d and balance %d, want %d and %d",
				step.tenant, step.change, applied, balance, index, step.want.Balance)
		}
	}
	got, err := ledger.Account(t.Context(), "acme")
	if want := (Account{100, []Entry{{"sale", 100, noon, ""}}}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

// The driver would take the rest of an unescaped path for options, and create the file elsewhere.
func TestOpen_StaysInItsDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	const dir = "100% of #1"
	check(t, os.Mkdir(dir, 0o700))
	open(t, dir)
	_, err := os.Stat(filepath.Join(dir, FileName))
	check(t, err)
}

func TestBatch_StoresAllOrNothing(t *testing.T) {
	ledger := open(t, t.TempDir())
	check(t, ledger.Batch(func() error { return errors.Join(deposit(ledger, 1, "acme"), deposit(ledger, 2, "acme")) }))
	failure := errors.New("the batch has failed")
	err := ledger.Batch(func() error { return errors.Join(deposit(ledger, 3, "acme"), failure) })
	if index, balance := state(t, ledger, "acme"); !errors.Is(err, failure) || index != 2 || balance != 2 {
		t.Errorf("got %v, index %d and balance %d; want the failure, 2 and 2", err, index, balance)
	}
}

// Each command adds one cent, so the balance of a consistent snapshot equals its index.
func TestSnapshot_IsConsistentWhileCommandsContinue(t *testing.T) {
	ledger := open(t, t.TempDir())
	check(t, deposit(ledger, 1, "acme"))
	var writer sync.WaitGroup
	defer writer.Wait()
	save := ledger.Snapshot()
	writer.Go(func() {
		for index := uint64(2); index <= 2000; index++ {
			if err := ledger.Batch(func() error { return deposit(ledger, index, "acme") }); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 10 {
		dir := t.TempDir()
		check(t, save(dir))
		if index, balance := state(t, open(t, dir), "acme"); index == 0 || int64(index) != balance {
			t.Errorf("a snapshot has index %d and balance %d", index, balance)
		}
	}
}

func TestPrune_LeavesTheRowsOfKeptTenants(t *testing.T) {
	pruned, want := open(t, t.TempDir()), open(t, t.TempDir())
	check(t, errors.Join(deposit(pruned, 1, "acme"), deposit(pruned, 2, "bank"), deposit(want, 1, "acme")))
	checksum := func(ledger *Ledger) uint64 {
		sum, err := ledger.Checksum()
		check(t, err)
		return sum
	}
	if checksum(pruned) == checksum(want) {
		t.Error("different ledgers have the same checksum")
	}
	check(t, pruned.Prune(func(tenant string) bool { return tenant == "acme" }))
	if index, _ := state(t, pruned, "acme"); index != 2 || checksum(pruned) != checksum(want) {
		t.Errorf("got index %d and checksum %x, want 2 and %x", index, checksum(pruned), checksum(want))
	}
}

// The test runs itself under strace. A reader holds an old state, as a snapshot does, which stops all checkpoints.
func TestSync_SyncsTheWALBesideAReader(t *testing.T) {
	const traced = "LEDGER_TEST_TRACED"
	if os.Getenv(traced) != "" {
		ledger := open(t, t.TempDir())
		_, err := ledger.Exec(`PRAGMA wal_checkpoint`)
		check(t, err)
		reader, err := ledger.Query(`SELECT * FROM progress`)
		check(t, err)
		defer reader.Close()
		check(t, errors.Join(deposit(ledger, 1, "acme"), ledger.Sync(), deposit(ledger, 2, "acme")))
		fmt.Println("BEGIN SYNC")
		check(t, ledger.Sync())
		fmt.Println("END SYNC")
		return
	}
	if err := exec.Command("strace", "true").Run(); err != nil {
		t.Skipf("only strace can show the system calls: %v", err)
	}
	command := exec.Command("strace", "-fy", "-e", "trace=fsync,fdatasync,write", os.Args[0], "-test.run", t.Name())
	command.Env = append(os.Environ(), traced+"=1")
	trace, err := command.CombinedOutput()
	if err != nil || !regexp.MustCompile(`(?s)BEGIN SYNC.*sync\(\d+<[^>]*-wal>.*END SYNC`).Match(trace) {
		t.Errorf("Sync has not synced the WAL (%v):\n%s", err, trace)
	}
}
