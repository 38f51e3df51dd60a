package clustertest_test

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/store"
)

// memory is a store.Backend with a map for each partition. A change is the new value, and an empty one deletes its key.
type memory struct {
	replicated *store.Store

	mu         sync.Mutex
	partitions map[int]map[string]string
}

func (m *memory) Apply(_ context.Context, changes []store.Change) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, change := range changes {
		if m.partitions[change.Partition] == nil {
			m.partitions[change.Partition] = make(map[string]string)
		}
		if rows := m.partitions[change.Partition]; len(change.Data) == 0 {
			delete(rows, change.Key)
		} else {
			rows[change.Key] = string(change.Data)
		}
	}
	return nil
}

func (m *memory) Save(_ context.Context, partition int, to io.Writer) error {
	m.mu.Lock()
	rows := maps.Clone(m.partitions[partition])
	m.mu.Unlock()
	return json.NewEncoder(to).Encode(rows)
}

func (m *memory) Load(_ context.Context, partition int, from io.Reader) error {
	var rows map[string]string
	if err := json.NewDecoder(from).Decode(&rows); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.partitions[partition] = rows
	return nil
}

func (m *memory) Drop(_ context.Context, partition int) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.partitions, partition)
	return nil
}

// Set, Delete and Get need no route for the check, whose clients follow a NotPrimaryError to the primary.
func (m *memory) Set(ctx context.Context, key, value string) error {
	return m.replicated.Write(ctx, key, []byte(value))
}

func (m *memory) Delete(ctx context.Context, key string) error {
	return m.replicated.Write(ctx, key, nil)
}

func (m *memory) Get(ctx context.Context, key string) (value string, found bool, err error) {
	err = m.replicated.Read(ctx, key, func(partition int) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		value, found = m.partitions[partition][key]
		return nil
	})
	return value, found, err
}

// testMemory would be named TestMemory in your package.
func testMemory(t *testing.T) {
	open := func(node *clusterkit.ClusterKit) *memory {
		m := &memory{partitions: make(map[int]map[string]string)}
		var err error
		if m.replicated, err = store.New(node, m, store.Options{}); err != nil {
			t.Fatal(err)
		}
		return m
	}
	clustertest.CheckStore(t, clustertest.Store[*memory]{
		Setup: open, Write: (*memory).Set, Read: (*memory).Get, Delete: (*memory).Delete,
	}, clustertest.Volatile)
}

func ExampleCheckStore() {
	_ = testMemory // "go test" calls a test function with its *testing.T.
}
