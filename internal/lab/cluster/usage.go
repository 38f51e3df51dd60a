package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Usage holds the resources that a set of nodes uses in total. Sizes are in bytes. CPU,
// PeakResident and Written count from the latest start of each node.
type Usage struct {
	CPU                    time.Duration
	Resident, PeakResident float64
	// Written counts writes to block devices. It stays 0 on tmpfs.
	Written float64
	// Stored is the apparent size of the files in the data directories.
	Stored float64
}

// ReadUsage returns the usage of the nodes, which must all be running.
func ReadUsage(nodes []*Node) (Usage, error) {
	var total Usage
	for _, n := range nodes {
		cpu, cpuErr := n.cpuTime()
		resident, residentErr := procField(n.PID(), "status", "VmRSS")
		peak, peakErr := procField(n.PID(), "status", "VmHWM")
		written, writtenErr := procField(n.PID(), "io", "write_bytes")
		if err := errors.Join(cpuErr, residentErr, peakErr, writtenErr); err != nil {
			return Usage{}, fmt.Errorf("usage of %s: %w", n.ID, err)
		}
		total.CPU += cpu
		total.Resident += 1024 * resident
		total.PeakResident += 1024 * peak
		total.Written += written
		total.Stored += directorySize(n.DataPath())
	}
	return total, nil
}

// WaitPeakResident waits until the process has exited, and returns the most memory that it has used, in bytes. It
// polls /proc, because the figure that Linux reports at the exit includes the memory of the parent before the exec.
func (p *Process) WaitPeakResident(ctx context.Context) (peak float64, err error) {
	err = Poll(ctx, "the exit of "+p.Args[0], func() error {
		pid := p.PID()
		if pid == 0 {
			return nil
		}
		kilobytes, _ := procField(pid, "status", "VmHWM") // the process may have just exited
		peak = max(peak, 1024*kilobytes)
		return errors.New("it is still running")
	})
	return peak, err
}

// Costs has one figure for each node in each of its fields.
type Costs struct {
	// CPU is in percent of a core.
	CPU []float64
	// Resident and Private are memory, in units of 1,000,000 bytes. Private is the part of Resident that no file backs
	// (RssAnon). The rest is mostly the program's code, which all nodes on a machine share.
	Resident, Private []float64
}

// MeasureCosts returns each node's CPU use while wait runs, and its memory afterwards.
func MeasureCosts(nodes []*Node, wait func() error) (costs Costs, err error) {
	before := make([]time.Duration, len(nodes))
	for i, n := range nodes {
		if before[i], err = n.cpuTime(); err != nil {
			return Costs{}, err
		}
	}
	start := time.Now()
	err = wait()
	elapsed := time.Since(start)
	for i, n := range nodes {
		after, cpuErr := n.cpuTime()
		resident, residentErr := procField(n.PID(), "status", "VmRSS")
		private, privateErr := procField(n.PID(), "status", "RssAnon")
		costs.CPU = append(costs.CPU, 100*(after-before[i]).Seconds()/elapsed.Seconds())
		costs.Resident = append(costs.Resident, 1024*resident/1e6)
		costs.Private = append(costs.Private, 1024*private/1e6)
		err = errors.Join(err, cpuErr, residentErr, privateErr)
	}
	return costs, err
}

// Metrics scrapes a ClusterKit node. It returns the value of each metric by name, summed over all labels.
func (n *Node) Metrics(ctx context.Context) (map[string]float64, error) {
	var text []byte
	if err := n.Get(ctx, "/metrics", &text); err != nil {
		return nil, err
	}
	sums := make(map[string]float64)
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0] == "#" {
			continue
		}
		value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
		if err != nil {
			return nil, fmt.Errorf("metrics of %s: %w", n.ID, err)
		}
		name, _, _ := strings.Cut(fields[0], "{")
		sums[name] += value
	}
	return sums, nil
}

// Goroutines returns the number of goroutines of a ClusterKit node.
func (n *Node) Goroutines(ctx context.Context) (float64, error) {
	metrics, err := n.Metrics(ctx)
	count, ok := metrics["clusterkit_goroutines"]
	if err == nil && !ok {
		err = fmt.Errorf("%s has no metric clusterkit_goroutines", n.ID)
	}
	return count, err
}

// cpuTime reads the scheduler's counters, because /proc/PID/stat has a resolution of only 10 ms.
func (p *Process) cpuTime() (total time.Duration, err error) {
	threads, err := p.ThreadFiles("schedstat")
	for _, counters := range threads {
		var used time.Duration
		if _, err := fmt.Sscan(counters, &used); err != nil {
			return 0, fmt.Errorf("schedstat of process %d: %w", p.PID(), err)
		}
		total += used
	}
	return total, err
}

// procField returns the number that follows "name:" in a file of /proc/PID.
func procField(pid int, file, name string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), "\n"+name+":")
	var value float64
	_, err = fmt.Sscan(rest, &value)
	return value, err
}

// directorySize ignores errors, because a running node removes files during the walk.
func directorySize(dir string) float64 {
	var size int64
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		return nil
	})
	return float64(size)
}
