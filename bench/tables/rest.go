package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica"
)

// atRest runs two clusters side by side, and prints what a node of each costs that has nothing to do.
func atRest(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "clusterkit-tables-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	counts, pids := [2]int{64, 1024}, [2][]int{}
	for i, count := range counts {
		all, err := describe(filepath.Join(dir, strconv.Itoa(count)), count)
		if err != nil {
			return err
		}
		for _, n := range all[:*nodes] {
			cmd, err := launch(n)
			if err != nil {
				return err
			}
			defer func() {
				_ = cmd.Process.Kill()
				_ = cmd.Wait() // it was killed
			}()
			pids[i] = append(pids[i], cmd.Process.Pid)
		}
		if err := use(ctx, all[0].HTTP); err != nil {
			return err
		}
	}
	time.Sleep(*length) // memory that is free goes back to the system
	var cpu, memory [2]float64
	for i := range counts {
		cpu[i] = -mean(pids[i], "task/*/schedstat", 0)
	}
	time.Sleep(*length)
	for i, count := range counts {
		cpu[i] = 100 * (cpu[i] + mean(pids[i], "task/*/schedstat", 0)) / float64(*length)
		memory[i] = mean(pids[i], "statm", 1) * float64(os.Getpagesize()) / 1e6
		fmt.Printf("%4d partitions at rest: a node takes %.3f %% of a core and %.1f MB\n", count, cpu[i], memory[i])
	}
	if cpu[1] > 1.1*cpu[0] || memory[1] > memory[0]+10 {
		return errors.New("the bar is the same CPU, within a tenth for noise, and 10 MB more at most")
	}
	return nil
}

// use waits until the nodes of a cluster share its partitions, and writes to nearly all of these.
func use(ctx context.Context, addr string) error {
	c, err := client.New([]string{addr})
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Ready(ctx); err != nil {
		return err
	}
	for version := uint64(0); ctx.Err() == nil; time.Sleep(3 * time.Second) {
		m := c.Map()
		short := slices.ContainsFunc(m.Partitions, func(p client.Partition) bool { return len(p.Replicas) < 2 })
		if m.Version == version && len(m.Nodes) == *nodes && !short {
			break
		}
		version = m.Version
	}
	table, err := replica.Dial[string](c, "bench", replica.Options{})
	if err != nil {
		return err
	}
	var writers sync.WaitGroup
	failed := make([]error, 16)
	for i := range failed {
		writers.Go(func() {
			for k := 0; k < 256 && failed[i] == nil; k++ {
				failed[i] = table.Set(ctx, fmt.Sprint(i, "/", k), "v")
			}
		})
	}
	writers.Wait()
	return errors.Join(failed...)
}

// mean returns, for one of some processes, the sum of the first or second number of files in /proc.
func mean(pids []int, pattern string, field int) (sum float64) {
	for _, pid := range pids {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/%s", pid, pattern)) // the pattern is well-formed
		for _, file := range files {
			var numbers [2]float64
			b, _ := os.ReadFile(file) //#nosec G304 -- below /proc; a thread that has ended counts as nothing
			_, _ = fmt.Sscan(string(b), &numbers[0], &numbers[1])
			sum += numbers[field]
		}
	}
	return sum / float64(len(pids))
}
