package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync/atomic"

	"github.com/magiconair/properties"
	"github.com/pingcap/go-ycsb/pkg/measurement"
	"github.com/pingcap/go-ycsb/pkg/prop"
	"github.com/pingcap/go-ycsb/pkg/util"
	_ "github.com/pingcap/go-ycsb/pkg/workload" // registers the workload "core"
	"github.com/pingcap/go-ycsb/pkg/ycsb"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// indexer is a cluster.RangeReader that finds only the keys that it has been told about.
type indexer interface {
	Index(ctx context.Context, keys ...string) error
}

// ycsbStore implements ycsb.DB on the client of any system. go-ycsb's core workload chooses the operations, keys
// and values. A record is one value, and an update replaces all its fields (writeallfields), so that it is a
// single write in every system. Every read checks that it gets a whole record.
type ycsbStore struct {
	client cluster.Client
	codec  *util.RowCodec
	// records counts the loaded and inserted records.
	records atomic.Int64
	// index receives the inserted keys during a workload with scans. It is nil if the client needs no index.
	index indexer
}

func newYCSBStore(client cluster.Client) *ycsbStore {
	return &ycsbStore{client: client, codec: util.NewRowCodec(properties.NewProperties())}
}

// newCoreWorkload returns go-ycsb's core workload, with its defaults for all other properties.
func newCoreWorkload(settings map[string]any) (ycsb.Workload, error) {
	values := map[string]string{prop.WriteAllFields: "true"}
	for name, value := range settings {
		values[name] = fmt.Sprint(value)
	}
	measurement.EnableWarmUp(true) // turns go-ycsb's own histograms off
	// Create prints a line to stdout, which is reserved for the results.
	stdout := os.Stdout
	os.Stdout = os.Stderr
	defer func() { os.Stdout = stdout }()
	return ycsb.GetWorkloadCreator("core").Create(properties.LoadMap(values))
}

// load inserts the first records in batches, and prepares them for scans.
func (s *ycsbStore) load(ctx context.Context, records int) error {
	const batchSize, batchesInFlight = 100, 10
	core, err := newCoreWorkload(map[string]any{prop.RecordCount: records})
	if err != nil {
		return err
	}
	s.records.Store(int64(records))
	batches := (records + batchSize - 1) / batchSize
	return workload.ForEach(ctx, batchesInFlight, batches, func(ctx context.Context, batch int) error {
		thread := core.InitThread(ctx, batch, batches)
		collector := insertCollector{s, make(map[string]string)}
		for range min(batchSize, records-batch*batchSize) {
			if err := core.DoInsert(thread, collector); err != nil {
				return err
			}
		}
		if index, ok := s.client.(indexer); ok {
			if err := index.Index(ctx, slices.Collect(maps.Keys(collector.rows))...); err != nil {
				return err
			}
		}
		return workload.SetAll(ctx, s.client, collector.rows)
	})
}

// insertCollector is a ycsb.DB that keeps the inserted rows instead of storing them.
type insertCollector struct {
	*ycsbStore
	rows map[string]string
}

func (c insertCollector) Insert(_ context.Context, _, key string, fields map[string][]byte) error {
	row, err := c.codec.Encode(nil, fields)
	c.rows[key] = string(row)
	return err
}

// operation returns one transaction of a mix, for at most the given number of workers. The operations of
// earlier mixes must have ended.
func (s *ycsbStore) operation(mix ycsbMix, workers int) (workload.Func, error) {
	s.index = nil
	if mix.scan > 0 {
		if _, ok := s.client.(cluster.RangeReader); !ok {
			return nil, errors.New("the client cannot read a range of keys: choose other workloads or another system")
		}
		s.index, _ = s.client.(indexer)
	}
	settings := map[string]any{
		prop.RecordCount:               s.records.Load(),
		prop.RequestDistribution:       mix.distribution,
		prop.ReadProportion:            mix.read,
		prop.UpdateProportion:          mix.update,
		prop.InsertProportion:          mix.insert,
		prop.ScanProportion:            mix.scan,
		prop.ReadModifyWriteProportion: mix.readModifyWrite,
		prop.MaxScanLength:             100,
	}
	if mix.distribution == "zipfian" {
		// This distribution of go-ycsb v1.0.3 has one key too many; see
		// scripts/dependencies/ycsb-reads-unloaded-key.sh.
		settings[prop.InsertCount] = s.records.Load() - 1
	}
	core, err := newCoreWorkload(settings)
	if err != nil {
		return nil, err
	}
	threads := make([]context.Context, workers)
	for i := range threads {
		threads[i] = core.InitThread(context.Background(), i, workers)
	}
	return func(ctx context.Context, op *workload.Op) error {
		return core.DoTransaction(threadContext{ctx, threads[op.Worker]}, s)
	}, nil
}

// threadContext adds the state of a go-ycsb thread to the context of one operation.
type threadContext struct {
	context.Context
	thread context.Context
}

func (c threadContext) Value(key any) any {
	if value := c.thread.Value(key); value != nil {
		return value
	}
	return c.Context.Value(key)
}

func (s *ycsbStore) Read(ctx context.Context, _, key string, fields []string) (map[string][]byte, error) {
	row, err := s.client.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	return s.decode(key, row, fields)
}

func (s *ycsbStore) decode(key, row string, fields []string) (map[string][]byte, error) {
	record, err := s.codec.Decode([]byte(row), fields)
	if err == nil && len(record) != len(fields) {
		return nil, fmt.Errorf("a read at key %s returned %d fields, want %d", key, len(record), len(fields))
	}
	return record, err
}

// Scan returns the records that follow the start key.
func (s *ycsbStore) Scan(
	ctx context.Context, _, start string, limit int, fields []string,
) ([]map[string][]byte, error) {
	rows, err := s.client.(cluster.RangeReader).ReadRange(ctx, start, limit)
	records := make([]map[string][]byte, len(rows))
	for i := 0; i < len(rows) && err == nil; i++ {
		records[i], err = s.decode(start, rows[i], fields)
	}
	return records, err
}

func (s *ycsbStore) Update(ctx context.Context, _, key string, fields map[string][]byte) error {
	row, err := s.codec.Encode(nil, fields)
	if err != nil {
		return err
	}
	return s.client.Set(ctx, key, string(row))
}

func (s *ycsbStore) Insert(ctx context.Context, table, key string, fields map[string][]byte) error {
	s.records.Add(1)
	if err := s.Update(ctx, table, key, fields); err != nil || s.index == nil {
		return err
	}
	return s.index.Index(ctx, key)
}

func (s *ycsbStore) Delete(ctx context.Context, _, key string) error {
	return s.client.Delete(ctx, key)
}

func (*ycsbStore) InitThread(ctx context.Context, _, _ int) context.Context { return ctx }

func (*ycsbStore) CleanupThread(context.Context) {}

// Close does nothing, because the trial owns the client.
func (*ycsbStore) Close() error { return nil }
