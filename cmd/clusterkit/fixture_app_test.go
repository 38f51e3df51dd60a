package main

// This file has the program whose data is in the fixtures. Its names and types must stay able to read all of them.
// internal/lab/fixtures compiles it with other commits, so it uses no other test file.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// fixtureApp is the program on one node.
type fixtureApp struct {
	orders *replica.Table[fixtureOrder]
	notes  *replica.Table[string]
	// sessions has TTLs on the wall clock.
	sessions *replica.Table[[]byte]
	locks    *lock.Table
	// ledgers has a state machine that restarts from snapshots, and one that syncs its own directory.
	ledgers map[string]fixtureLedgers
	// store is nil if the commit lacks package store.
	store fixtureStore
}

// fixtureOrder has each kind of field tag, because the catalog records the fields of a table.
type fixtureOrder struct {
	Customer string   `json:"customer"`
	Items    []string `cbor:"items,omitempty"`
	Cents    int64    `cbor:"3,keyasint"`
	Comment  string
}

// fixtureStore is a database behind package store.
type fixtureStore interface {
	Write(ctx context.Context, key string, value []byte) error
}

type fixtureLedgers struct {
	*statemachine.Proposer[fixtureDeposit, int]
	balances *statemachine.Query[struct{}, map[string]int]
}

func declareFixtureApp(node *clusterkit.ClusterKit, gate *fixtureGate) fixtureApp {
	open := func(dir string) (*fixtureLedger, error) {
		l := &fixtureLedger{Balances: map[string]int{}, dir: dir, gate: gate}
		return l, loadFixtureJSON(filepath.Join(dir, "ledger.json"), l)
	}
	openSynced := func(dir string) (syncedFixtureLedger, error) {
		l, err := open(dir)
		return syncedFixtureLedger{l}, err
	}
	return fixtureApp{
		orders:   replica.New[fixtureOrder](node, "orders", replica.Options{}),
		notes:    replica.New[string](node, "notes", replica.Options{}),
		sessions: replica.New[[]byte](node, "sessions", replica.Options{TTL: fixtureTTL, WallClockTTL: true}),
		locks:    lock.New(node, "locks"),
		ledgers: map[string]fixtureLedgers{
			"ledger":        declareFixtureLedgers(node, "ledger", open),
			"synced-ledger": declareFixtureLedgers(node, "synced-ledger", openSynced),
		},
	}
}

func declareFixtureLedgers[M interface {
	statemachine.Machine[fixtureDeposit, int]
	balances() map[string]int
}](node *clusterkit.ClusterKit, name string, open func(dir string) (M, error)) fixtureLedgers {
	set := statemachine.New[M, fixtureDeposit, int](node, name, open)
	read := func(_ context.Context, l M, _ string, _ struct{}) (map[string]int, error) { return l.balances(), nil }
	return fixtureLedgers{&set.Proposer, statemachine.NewQuery(set, "balances", read)}
}

type fixtureDeposit struct {
	Cents int `json:"cents"`
}

// fixtureLedger adds up deposits, so its balances show a command that is lost or applied twice.
type fixtureLedger struct {
	Balances map[string]int
	Last     uint64

	dir  string
	gate *fixtureGate
}

func (l *fixtureLedger) Apply(command statemachine.Command[fixtureDeposit]) (int, error) {
	l.gate.pass("deposit " + command.Key)
	l.Balances[command.Key] += command.Value.Cents
	l.Last = command.Index
	return l.Balances[command.Key], nil
}

func (l *fixtureLedger) Applied() (uint64, error) { return l.Last, nil }
func (l *fixtureLedger) Close() error             { return nil }
func (l *fixtureLedger) balances() map[string]int { return maps.Clone(l.Balances) }

func (l *fixtureLedger) Snapshot() func(dir string) error {
	clone := fixtureLedger{Balances: l.balances(), Last: l.Last}
	return func(dir string) error { return saveFixtureJSON(filepath.Join(dir, "ledger.json"), clone) }
}

func (l *fixtureLedger) Checksum() (uint64, error) {
	hash := fnv.New64a()
	_, err := fmt.Fprint(hash, l.Balances)
	return hash.Sum64(), err
}

func (l *fixtureLedger) Prune(keep func(key string) bool) error {
	maps.DeleteFunc(l.Balances, func(key string, _ int) bool { return !keep(key) })
	return nil
}

type syncedFixtureLedger struct{ *fixtureLedger }

func (l syncedFixtureLedger) Sync() error { return l.Snapshot()(l.dir) }

// fixtureGate blocks one call of the program on all nodes, which keeps the cluster in the middle of an operation.
type fixtureGate struct {
	// blocked is the name of that call, as a string.
	blocked atomic.Value
	waiting atomic.Int32
	// opened is closed at the end of the test.
	opened chan struct{}
}

func (g *fixtureGate) pass(call string) {
	if g.blocked.Load() == call {
		g.waiting.Add(1)
		<-g.opened
	}
}

// loadFixtureJSON leaves value unchanged if the file is missing.
func loadFixtureJSON[T any](path string, value *T) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return json.Unmarshal(text, value)
}

func saveFixtureJSON[T any](path string, value T) error {
	text, err := json.MarshalIndent(value, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}
