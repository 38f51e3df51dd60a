package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/report"
)

// Memory loads all keys and then overwrites them in turn. Its figures per key include all replicas.
var Memory = define("memory", "measure peak memory, disk space and write amplification",
	options{keys: 1_000_000, overwrites: 500_000, valueSize: 100}, measureMemory)

func measureMemory(ctx context.Context, t *trial) error {
	empty, err := cluster.ReadUsage(t.Nodes())
	if err != nil {
		return err
	}
	writes := t.keys + t.overwrites
	if err := errors.Join(t.writeAll(ctx), t.write(ctx, t.keys, writes)); err != nil {
		return err
	}
	full, err := cluster.ReadUsage(t.Nodes())
	if err != nil {
		return err
	}
	userBytes := float64(writes * (keySize + t.valueSize))
	t.AddCost("bytes written per user byte, all replicas", "×", (full.Written-empty.Written)/userBytes)
	nodes := float64(len(t.Nodes()))
	t.AddCost("RSS per empty node", "MB", empty.Resident/nodes/1e6)
	t.AddCost("peak RSS per node", "MB", full.PeakResident/nodes/1e6)
	t.AddCost("peak RSS per key, all replicas", "bytes", (full.PeakResident-empty.Resident)/float64(t.keys))
	t.AddCost("disk per empty node", "MB", empty.Stored/nodes/1e6)
	t.AddCost("disk per node", "MB", full.Stored/nodes/1e6)
	return nil
}

// referencePartitions is the size of the cluster with which IdlePartitions compares.
const referencePartitions = 64

// IdlePartitions runs two clusters at the same time, so that both see the same machine load.
var IdlePartitions = define("idle-partitions", "compare the cost of 1,024 idle table partitions with that of 64",
	options{nodes: 5, partitions: 1024, keys: 4096, valueSize: 1, duration: 15 * time.Second},
	func(ctx context.Context, many *trial) error {
		reference := many.options
		reference.partitions = referencePartitions
		return reference.withTrial(ctx, many.Env, many.System, func(ctx context.Context, few *trial) error {
			return compareIdle(ctx, few, many)
		})
	})

func compareIdle(ctx context.Context, few, many *trial) error {
	if err := errors.Join(few.fill(ctx), many.fill(ctx)); err != nil {
		return err
	}
	few.Logf("idling for twice %v", few.duration)
	idle := func() error { return cluster.Sleep(ctx, few.duration) }
	// During the first period the nodes return free memory to the kernel.
	_ = idle() // the second period reports cancellation
	cpu, memory, err := cluster.MeasureCosts(slices.Concat(few.Nodes(), many.Nodes()), idle)
	if err != nil {
		return err
	}
	add := func(t *trial, cpu, memory []float64) (meanCPU, meanMemory float64) {
		meanCPU, meanMemory = report.Mean(cpu), report.Mean(memory)
		t.AddCost(fmt.Sprintf("CPU per node, %d partitions", t.partitions), "% of a core", meanCPU)
		t.AddCost(fmt.Sprintf("RSS per node, %d partitions", t.partitions), "MB", meanMemory)
		return meanCPU, meanMemory
	}
	split := len(few.Nodes())
	fewCPU, fewMemory := add(few, cpu[:split], memory[:split])
	manyCPU, manyMemory := add(many, cpu[split:], memory[split:])
	many.AddLimited("CPU ratio", "×", 1.1, manyCPU/fewCPU)
	many.AddLimited("extra RSS per node", "MB", 10, manyMemory-fewMemory)
	return nil
}
