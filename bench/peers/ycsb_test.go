package main

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// memoryClient is a store in memory that counts its calls.
type memoryClient struct {
	cluster.Client
	mu                 sync.Mutex
	values             map[string]string
	gets, sets, ranges float64
}

func (c *memoryClient) Get(_ context.Context, key string) (string, error) {
	c.gets++
	return c.values[key], nil
}

func (c *memoryClient) Set(_ context.Context, key, value string) error {
	c.mu.Lock() // only the load is concurrent
	defer c.mu.Unlock()
	c.sets++
	c.values[key] = value
	return nil
}

func (c *memoryClient) ReadRange(_ context.Context, after string, limit int) (values []string, _ error) {
	c.ranges++
	for _, key := range slices.Sorted(maps.Keys(c.values)) {
		if key > after && len(values) < limit {
			values = append(values, c.values[key])
		}
	}
	return values, nil
}

func loadMemory(t *testing.T, records int) (*memoryClient, *ycsbStore) {
	t.Helper()
	client := &memoryClient{values: make(map[string]string)}
	store := newYCSBStore(client)
	if err := store.load(t.Context(), records); err != nil || len(client.values) != records {
		t.Fatalf("loaded %d of %d records: %v", len(client.values), records, err)
	}
	return client, store
}

func TestYCSB_MixesFindEveryRecord(t *testing.T) {
	const operations = 2000
	client, store := loadMemory(t, 20)
	for _, mix := range ycsbMixes {
		operation, err := store.operation(mix, 1)
		client.gets, client.sets, client.ranges = 0, 0, 0
		for i := 0; i < operations && err == nil; i++ {
			err = operation(t.Context(), &workload.Op{})
		}
		if err != nil {
			t.Fatalf("workload %s: %v", mix.name, err)
		}
		got := []float64{client.gets / operations, client.sets / operations, client.ranges / operations}
		want := []float64{mix.read + mix.readModifyWrite, mix.update + mix.insert + mix.readModifyWrite, mix.scan}
		// go-ycsb seeds its generators from the clock. The tolerance is nine standard deviations.
		if !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) < 0.1 }) {
			t.Errorf("workload %s: the shares of reads, writes and scans are %v, want %v", mix.name, got, want)
		}
		if int(store.records.Load()) != len(client.values) {
			t.Errorf("workload %s: counted %d records of %d", mix.name, store.records.Load(), len(client.values))
		}
	}
}

func TestYCSB_LostRecordIsAnError(t *testing.T) {
	client, store := loadMemory(t, 250)
	clear(client.values)
	operation, err := store.operation(ycsbMix{distribution: "uniform", read: 1}, 1)
	if err != nil {
		t.Fatal(err)
	}
	if operation(t.Context(), &workload.Op{}) == nil {
		t.Error("the read of a lost record succeeded")
	}
}
