package statemachine_test

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"log"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// Deposit is a command. A negative amount is a withdrawal.
type Deposit struct{ Amount int }

// Receipt is the result of a Deposit. A refusal is a result too, because all replicas agree on it.
type Receipt struct {
	Balance int
	Refused bool
}

// Ledger has the accounts of one partition, in memory.
type Ledger struct {
	Balances map[string]int
	Last     uint64
}

func openLedger(dir string) (*Ledger, error) {
	ledger := &Ledger{Balances: map[string]int{}}
	saved, err := os.ReadFile(filepath.Join(dir, "ledger.gob"))
	if errors.Is(err, fs.ErrNotExist) {
		return ledger, nil
	} else if err != nil {
		return nil, err
	}
	return ledger, gob.NewDecoder(bytes.NewReader(saved)).Decode(ledger)
}

func (l *Ledger) Applied() (uint64, error) { return l.Last, nil }
func (l *Ledger) Close() error             { return nil }

func (l *Ledger) Apply(command statemachine.Command[Deposit]) (Receipt, error) {
	l.Last = command.Index
	balance := l.Balances[command.Key]
	if balance+command.Value.Amount < 0 {
		return Receipt{Balance: balance, Refused: true}, nil
	}
	l.Balances[command.Key] += command.Value.Amount
	return Receipt{Balance: l.Balances[command.Key]}, nil
}

func (l *Ledger) Snapshot() func(dir string) error {
	clone := Ledger{Balances: maps.Clone(l.Balances), Last: l.Last}
	return func(dir string) error {
		file, err := os.Create(filepath.Join(dir, "ledger.gob"))
		if err != nil {
			return err
		}
		return errors.Join(gob.NewEncoder(file).Encode(clone), file.Close())
	}
}

func (l *Ledger) Checksum() (uint64, error) {
	hash := fnv.New64a()
	for _, account := range slices.Sorted(maps.Keys(l.Balances)) {
		fmt.Fprintf(hash, "%q %d\n", account, l.Balances[account])
	}
	return hash.Sum64(), nil
}

func Example() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", openLedger)
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	ctx := context.Background()
	exitOnError(node.WaitReady(ctx))

	// The repetition returns the first result, and deposits nothing.
	once := statemachine.WithIdempotencyKey("payment-7")
	for range 2 {
		receipt, err := ledgers.Propose(ctx, "alice", Deposit{Amount: 100}, once)
		fmt.Printf("%+v %v\n", receipt, err)
	}
	receipt, err := ledgers.Propose(ctx, "alice", Deposit{Amount: -500})
	fmt.Printf("%+v %v\n", receipt, err)

	// The only node owns every key. In a cluster, use a Query.
	exitOnError(ledgers.Read(ctx, "alice", func(l *Ledger) error {
		fmt.Println("alice has", l.Balances["alice"])
		return nil
	}))
	// Output:
	// {Balance:100 Refused:false} <nil>
	// {Balance:100 Refused:false} <nil>
	// {Balance:100 Refused:true} <nil>
	// alice has 100
}

func ExampleWithFreesSpace() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", openLedger)
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	ctx := context.Background()
	exitOnError(node.WaitReady(ctx))
	_, err = ledgers.Propose(ctx, "alice", Deposit{Amount: 100})
	exitOnError(err)

	// Emptying an account makes the state smaller, so it should work even on a full disk.
	receipt, err := ledgers.Propose(ctx, "alice", Deposit{Amount: -100}, statemachine.WithFreesSpace())
	fmt.Println(receipt.Balance, err)
	// Output: 0 <nil>
}

// After health has reported that replicas differ, an operator chooses the state that all of them get.
func Example_repair() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", openLedger)
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	ctx := context.Background()
	exitOnError(node.WaitReady(ctx))
	_, err = ledgers.Propose(ctx, "alice", Deposit{Amount: 100})
	exitOnError(err)

	// Without a partition, the call repairs those that differ.
	fmt.Println(replica.AdminOf(node).RepairMachine(ctx, "ledger", "", "node-1"))
	// Output: <nil>
}

// SharedLedger isolates its readers, as a database does: they see an immutable version of the balances.
type SharedLedger struct {
	*Ledger
	committed atomic.Pointer[map[string]int]
}

func (l *SharedLedger) Apply(command statemachine.Command[Deposit]) (Receipt, error) {
	defer l.publish()
	return l.Ledger.Apply(command)
}

func (l *SharedLedger) publish() { l.committed.Store(new(maps.Clone(l.Balances))) }

func ExampleWithConcurrentReads() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", func(dir string) (*SharedLedger, error) {
		ledger, err := openLedger(dir)
		if err != nil {
			return nil, err
		}
		shared := &SharedLedger{Ledger: ledger}
		shared.publish()
		return shared, nil
	}, statemachine.WithConcurrentReads())
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	ctx := context.Background()
	exitOnError(node.WaitReady(ctx))
	_, err = ledgers.Propose(ctx, "alice", Deposit{Amount: 100})
	exitOnError(err)

	exitOnError(ledgers.Read(ctx, "alice", func(l *SharedLedger) error {
		fmt.Println(*l.committed.Load()) // However long this takes, commands continue.
		return nil
	}))
	// Output: map[alice:100]
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
