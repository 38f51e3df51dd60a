package rows

import (
	"context"
	"errors"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

// ourName is the name of ClusterKit in a report.
const ourName = "table"

// ourStore returns ClusterKit with the tables or the state machine that a row needs.
func ourStore(r Row) Store {
	store := Store{System: System, Supports: func(Row) bool { return true }, Open: openTables}
	if r.UsesMachine() {
		store.System, store.Open = system.MapMachine, openMachine
	}
	store.System.Name = ourName
	store.System.Programs = []string{cluster.CLIProgram} // The first sample must not include its build.
	return store
}

func openMachine(_ context.Context, t *command.Trial, r Row) (Calls, error) {
	return Calls{
		Get: func(ctx context.Context, key string) error {
			text, err := t.Client.Get(ctx, key)
			if err != nil {
				return err
			}
			return r.CheckText(text)
		},
		Set: func(ctx context.Context, key string, v Value) error { return t.Client.Set(ctx, key, v.Text) },
	}, nil
}

func openTables(ctx context.Context, t *command.Trial, r Row) (Calls, error) {
	table := textTable
	if r.Entries > 0 {
		table = documentTable
	}
	switch r.Interface {
	case HTTP:
		return tableHTTP{Row: r, web: Web{Nodes: t.Nodes(), Token: t.Nodes()[0].Token()}, table: table}.calls(), nil
	case CLI:
		return openTableCLI(t, r, table)
	}
	connection := system.Connection(t.Client)
	texts, textsErr := replica.Dial[string](connection, textTable, replica.Options{})
	documents, documentsErr := replica.Dial[Document](connection, documentTable, replica.Options{})
	locks, locksErr := lock.Dial(connection, lockTable)
	_, readyErr := connection.Ready(ctx)
	if err := errors.Join(textsErr, documentsErr, locksErr, readyErr); err != nil {
		return Calls{}, err
	}
	calls := tables{connection, texts, documents}.calls(r)
	calls.Lock = func(ctx context.Context, name string) (func(context.Context) error, error) {
		held, err := locks.Lock(ctx, name)
		if err != nil {
			return nil, err
		}
		return held.Unlock, nil
	}
	return calls, nil
}

// tables are those of a client or of a node. A node has no connection, and so no transactions.
type tables struct {
	connection *client.Client
	texts      *replica.Table[string]
	documents  *replica.Table[Document]
}

func (t tables) calls(r Row) Calls {
	if r.Entries > 0 {
		convert := func(v Value) Document { return *v.Document }
		return typedTable[Document]{t.connection, t.documents, convert, r.CheckDocument}.calls()
	}
	return typedTable[string]{t.connection, t.texts, func(v Value) string { return v.Text }, r.CheckText}.calls()
}

// typedTable has the Calls of a table in Go.
type typedTable[V any] struct {
	connection *client.Client
	table      *replica.Table[V]
	convert    func(Value) V
	check      func(V) error
}

func (t typedTable[V]) calls() Calls {
	return Calls{
		Get: t.get, Set: t.set, GetMany: t.getMany, SetMany: t.setMany, Scan: t.scan, DeletePrefix: t.deletePrefix,
		Transact: t.transact, Watch: t.watch,
	}
}

func (t typedTable[V]) get(ctx context.Context, key string) error {
	value, err := t.table.Get(ctx, key)
	if err != nil {
		return err
	}
	return t.check(value)
}

func (t typedTable[V]) set(ctx context.Context, key string, v Value) error {
	return t.table.Set(ctx, key, t.convert(v))
}

func (t typedTable[V]) getMany(ctx context.Context, keys []string) (int, error) {
	found, err := t.table.GetMany(ctx, keys...)
	for _, value := range found {
		if err == nil {
			err = t.check(value)
		}
	}
	return len(found), err
}

func (t typedTable[V]) setMany(ctx context.Context, keys []string, next func() Value) error {
	values := make(map[string]V, len(keys))
	for _, key := range keys {
		values[key] = t.convert(next())
	}
	return t.table.SetMany(ctx, values)
}

func (t typedTable[V]) scan(ctx context.Context, prefix string) (found int, _ error) {
	for entry, err := range t.table.Scan(ctx, prefix) {
		if err == nil {
			err = t.check(entry.Value)
		}
		if err != nil {
			return 0, err
		}
		found++
	}
	return found, nil
}

func (t typedTable[V]) deletePrefix(ctx context.Context, prefix string) error {
	_, err := t.table.DeletePrefix(ctx, prefix)
	return err
}

func (t typedTable[V]) transact(ctx context.Context, tag string, keys []string, v Value) error {
	return replica.Transact(ctx, t.connection, tag, func(txn *replica.Txn) error {
		table := t.table.In(txn)
		_, err := table.GetMany(keys...)
		for _, key := range keys {
			err = errors.Join(err, table.Set(key, t.convert(v)))
		}
		return err
	})
}

func (t typedTable[V]) watch(ctx context.Context, prefix string, ready, changed func()) error {
	for event, err := range t.table.WatchPrefix(ctx, prefix) {
		switch {
		case err != nil:
			return err
		case event.Type == replica.EventSynced:
			ready()
		case event.Type == replica.EventPut:
			if err := t.check(event.Value); err != nil {
				return err
			}
			changed()
		}
	}
	return nil
}
