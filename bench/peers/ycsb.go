package main

import (
	"context"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// ycsbMix is one of the core workloads in table 2 of Cooper et al., "Benchmarking Cloud Serving Systems with
// YCSB" (SoCC 2010), or the later workload F. The numbers are proportions of the operations.
type ycsbMix struct {
	name                                        string
	distribution                                string
	read, update, insert, scan, readModifyWrite float64
}

// The files in go-ycsb's directory workloads differ from these definitions; see
// scripts/dependencies/ycsb-workload-files.sh. D and E insert records, so they should run last.
var ycsbMixes = []ycsbMix{
	{name: "ycsb-a", distribution: "zipfian", read: 0.5, update: 0.5},
	{name: "ycsb-b", distribution: "zipfian", read: 0.95, update: 0.05},
	{name: "ycsb-c", distribution: "zipfian", read: 1},
	{name: "ycsb-d", distribution: "latest", read: 0.95, insert: 0.05},
	{name: "ycsb-e", distribution: "zipfian", scan: 0.95, insert: 0.05},
	{name: "ycsb-f", distribution: "zipfian", read: 0.5, readModifyWrite: 0.5},
	{name: "ycsb-a-uniform", distribution: "uniform", read: 0.5, update: 0.5},
	{name: "ycsb-c-uniform", distribution: "uniform", read: 1},
}

// ycsbKinds returns the mixes as workloads of the subcommand run. They share the records of the latest deployment.
// go-ycsb chooses the keys and values, so the prefix and the value size of a plan have no effect.
func ycsbKinds() (kinds []workload.Kind) {
	var store *ycsbStore
	records := &workload.Data{Load: func(ctx context.Context, p workload.Plan, client cluster.Client) error {
		store = newYCSBStore(client)
		return store.load(ctx, p.KeyCount)
	}}
	for _, mix := range ycsbMixes {
		operation := func(p workload.Plan, _ cluster.Client) (workload.Func, error) {
			return store.operation(mix, p.Workers)
		}
		kinds = append(kinds, workload.Kind{
			Name: mix.name, Keys: 100_000, Data: records, Operation: operation,
		})
	}
	return kinds
}
