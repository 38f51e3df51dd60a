package clustertest

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// The faults of a backend, besides those that it shares with kv.
const (
	savesByPrefix       fault = "Save includes partition 10 in partition 1"
	loadsByPrefix       fault = "Load of partition 1 clears partition 10"
	selectsByPrefix     fault = "Save, Load and Drop share the wrong prefix"
	loadMerges          fault = "Load keeps the old rows"
	applyIgnoresDeletes fault = "Apply ignores deletes"
)

var errNoRows = errors.New("the partition has no rows")

// backend is a store on package store that forwards no request. Like an embedded database, it keeps all partitions in
// one key space. It is correct, except for its fault.
type backend struct {
	ck         *clusterkit.ClusterKit
	replicated *store.Store
	path       string
	fault      fault

	mu sync.Mutex
	// rows has keys such as "10/color".
	rows map[string]string
}

// backendStore describes a backend, which keeps its data through a restart only if the check calls its Close method.
func backendStore(t *testing.T, f fault) Store[*backend] {
	setup := func(ck *clusterkit.ClusterKit) *backend {
		b := &backend{ck: ck, path: filepath.Join(DataDir(ck), "rows.json"), fault: f, rows: make(map[string]string)}
		if saved, err := os.ReadFile(b.path); err == nil && f != forgetsOnRestart {
			_ = json.Unmarshal(saved, &b.rows) // The check would notice the loss.
		}
		var err error
		if b.replicated, err = store.New(ck, b, store.Options{InDataDir: true}); err != nil {
			t.Error(err)
		}
		return b
	}
	return Store[*backend]{Setup: setup, Write: (*backend).set, Read: (*backend).get, Delete: (*backend).delete}
}

func (b *backend) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	data, err := json.Marshal(b.rows)
	return errors.Join(err, os.WriteFile(b.path, data, 0o600))
}

func (b *backend) set(ctx context.Context, key, value string) error {
	if b.fault == undoesFailedWrite {
		return b.setOrUndo(ctx, key, value)
	}
	return b.replicated.Write(ctx, key, []byte(value))
}

// setOrUndo puts the old value back after an error, without telling the store.
func (b *backend) setOrUndo(ctx context.Context, key, value string) error {
	undo := store.Change{Key: key}
	err := b.replicated.Update(ctx, key, func(_ context.Context, partition int) ([]byte, error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		undo.Partition, undo.Data = partition, []byte(b.rows[rowKey(partition, key)])
		return []byte(value), nil
	})
	if errors.Is(err, clusterkit.ErrUnknown) {
		return errors.Join(err, b.Apply(ctx, []store.Change{undo}))
	}
	return err
}

func (b *backend) delete(ctx context.Context, key string) error { return b.set(ctx, key, "") }

func (b *backend) get(ctx context.Context, key string) (value string, found bool, err error) {
	read := func(partition int) error {
		b.mu.Lock()
		defer b.mu.Unlock()
		value, found = b.rows[rowKey(partition, key)]
		return nil
	}
	p, err := b.ck.GetPartition(key)
	switch {
	case err != nil:
	case b.fault == readsAnyNode:
		err = read(p.Index)
	default:
		err = b.replicated.Read(ctx, key, read)
	}
	return value, found, err
}

func rowKey(partition int, key string) string { return strconv.Itoa(partition) + "/" + key }

// keys returns the sorted keys of a partition, for a method in which the given fault omits the separator.
func (b *backend) keys(partition int, omitsSeparator fault) []string {
	prefix := rowKey(partition, "")
	if b.fault == omitsSeparator || b.fault == selectsByPrefix {
		prefix = strconv.Itoa(partition)
	}
	isForeign := func(key string) bool { return !strings.HasPrefix(key, prefix) }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(b.rows)), isForeign)
}

func (b *backend) Apply(_ context.Context, changes []store.Change) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, change := range changes {
		switch key := rowKey(change.Partition, change.Key); {
		case len(change.Data) > 0:
			b.rows[key] = string(change.Data)
		case b.fault == refusesAbsentDelete && b.rows[key] == "":
			return errors.New("the key does not exist")
		case b.fault != applyIgnoresDeletes:
			delete(b.rows, key)
		}
	}
	return nil
}

func (b *backend) Save(_ context.Context, partition int, to io.Writer) error {
	saved := make(map[string]string)
	b.mu.Lock()
	for n, key := range b.keys(partition, savesByPrefix) {
		if n < pageRows || b.fault != copiesOnePage {
			saved[key] = b.rows[key]
		}
	}
	b.mu.Unlock()
	return json.NewEncoder(to).Encode(saved)
}

func (b *backend) Load(_ context.Context, partition int, from io.Reader) error {
	var loaded map[string]string
	if err := json.NewDecoder(from).Decode(&loaded); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fault != loadMerges {
		b.remove(b.keys(partition, loadsByPrefix))
	}
	maps.Copy(b.rows, loaded)
	return nil
}

func (b *backend) Drop(_ context.Context, partition int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	keys := b.keys(partition, dropsByPrefix)
	if len(keys) == 0 && b.fault == cannotDropEmpty {
		return errNoRows
	}
	b.remove(keys)
	return nil
}

func (b *backend) remove(keys []string) {
	for _, key := range keys {
		delete(b.rows, key)
	}
}
