package tables

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// Scan times full scans, and then the first page of 1,000 keys that share a hash tag.
var Scan = define("scan", "measure a full scan, and the first page of 100 keys within a hash tag",
	options{keys: 1_000_000, valueSize: 100, runs: 3, duration: 3 * time.Second}, measureScan)

func measureScan(ctx context.Context, t *trial) error {
	const prefix, taggedKeys, pageSize = "{tag}/", 1000, 100
	scanner, err := feature[cluster.Scanner](t)
	if err != nil {
		return err
	}
	scan := func(ctx context.Context, prefix string, limit, want int) error {
		count := 0
		err := scanner.Scan(ctx, prefix, limit, func(string, string) { count++ })
		if err == nil && count != want {
			return fmt.Errorf("the scan returned %d keys, want %d", count, want)
		}
		return err
	}
	if err := t.fill(ctx); err != nil {
		return err
	}
	for range t.runs {
		start := time.Now()
		if err := scan(ctx, "", 0, t.keys); err != nil {
			return err
		}
		t.AddGain("full scan", "entries/s", float64(t.keys)/time.Since(start).Seconds())
	}

	tagged := func(i int) string { return fmt.Sprint(prefix, i) }
	if err := workload.Preload(ctx, t.Client, taggedKeys, t.valueSize, tagged); err != nil {
		return err
	}
	config := workload.Config{Duration: t.duration, Keys: workload.Uniform(prefix, taggedKeys), Seed: t.Seed}
	gets := workload.Run(ctx, config, workload.Mix{Reads: 1, Filled: true}.Func(t.Client))
	pages := workload.Run(ctx, config, func(ctx context.Context, _ *workload.Op) error {
		return scan(ctx, prefix, pageSize, pageSize)
	})
	t.AddDuration("Get p50", gets.Percentile(50))
	t.AddDuration("first page p50", pages.Percentile(50))
	t.AddCost("first page / Get", "×", pages.Percentile(50).Seconds()/gets.Percentile(50).Seconds())
	t.Check("no errors", errors.Join(gets.Err(), pages.Err()))
	return nil
}
