package store_test

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"log"
	"log/slog"
	"maps"
	"os"
	"strconv"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// memory is a whole backend. A change is the new value of its key.
type memory struct {
	mu         sync.Mutex
	partitions map[int]map[string]string
}

func (m *memory) Apply(_ context.Context, changes []store.Change) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range changes {
		if m.partitions[c.Partition] == nil {
			m.partitions[c.Partition] = make(map[string]string)
		}
		m.partitions[c.Partition][c.Key] = string(c.Data)
	}
	return nil
}

func (m *memory) Save(_ context.Context, partition int, to io.Writer) error {
	m.mu.Lock()
	rows := maps.Clone(m.partitions[partition])
	m.mu.Unlock() // Apply must not wait for the network.
	return gob.NewEncoder(to).Encode(rows)
}

func (m *memory) Load(_ context.Context, partition int, from io.Reader) error {
	var rows map[string]string
	if err := gob.NewDecoder(from).Decode(&rows); err != nil {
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

func (m *memory) get(partition int, key string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.partitions[partition][key]
}

func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "store")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", DataDir: dir, Storage: clusterkit.StorageVolatile, Logger: slog.New(slog.DiscardHandler),
		HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
	})
	if err != nil {
		log.Fatal(err)
	}
	backend := &memory{partitions: make(map[int]map[string]string)}
	replicated, err := store.New(ck, backend, store.Options{})
	if err != nil {
		log.Fatal(err)
	}
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	defer ck.Stop()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}

	// The only node is the primary of every key. In a cluster, call these in a handler of workload.Route.
	fmt.Println(replicated.Write(ctx, "visits", []byte("41")))
	fmt.Println(replicated.Update(ctx, "visits", func(_ context.Context, partition int) ([]byte, error) {
		visits, err := strconv.Atoi(backend.get(partition, "visits"))
		return []byte(strconv.Itoa(visits + 1)), err
	}))
	var visits string
	err = replicated.Read(ctx, "visits", func(partition int) error {
		visits = backend.get(partition, "visits")
		return nil
	})
	fmt.Println(visits, err)
	// Output:
	// <nil>
	// <nil>
	// 42 <nil>
}
