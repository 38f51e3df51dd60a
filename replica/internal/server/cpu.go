package server

import (
	"io/fs"
	"strconv"
	"strings"
	"time"
)

const (
	// minCPUTicks is the shortest period that a cpuMeter measures, in the kernel's clock ticks of 10 ms.
	minCPUTicks = 15
	// cpuSampleInterval is how often the server updates its cpuMeter.
	cpuSampleInterval = 200 * time.Millisecond
)

// cpuMeter measures CPU utilization with the proc file system of Linux. Without it, the utilization stays 0.
// A cpuMeter is not safe for concurrent use.
type cpuMeter struct {
	proc fs.FS
	// start is the beginning of the current period, or zero.
	start cpuTimes
	// utilization is that of the last period, from 0 to about 1. It is the higher of the machine's utilization and
	// the share of its own CPUs that the process has used. The second one matters in a container with a CPU limit.
	utilization float64
}

// cpuTimes has cumulative clock ticks. elapsed and idle are the means of the machine's CPUs.
type cpuTimes struct{ elapsed, idle, process float64 }

// update ends the current period if it is long enough. The process may use maxProcs CPUs.
func (m *cpuMeter) update(maxProcs int) {
	now, ok := readCPUTimes(m.proc)
	elapsed := now.elapsed - m.start.elapsed
	switch {
	case !ok:
	case m.start == cpuTimes{} || elapsed < 0: // The mean drops if the machine gains a CPU.
		m.start = now
	case elapsed >= minCPUTicks:
		machine := 1 - (now.idle-m.start.idle)/elapsed
		process := (now.process - m.start.process) / elapsed / float64(maxProcs)
		m.utilization = max(machine, process)
		m.start = now
	}
}

// suspend discards the current period. The next update starts a new one.
func (m *cpuMeter) suspend() { m.start = cpuTimes{} }

// readCPUTimes parses the files that proc_stat(5) and proc_pid_stat(5) describe.
func readCPUTimes(proc fs.FS) (times cpuTimes, ok bool) {
	read := func(name string) string {
		content, _ := fs.ReadFile(proc, name) // A missing file has too few fields.
		return string(content)
	}
	machine, process := read("stat"), read("self/stat")
	cpus := float64(strings.Count(machine, "\ncpu"))
	totals, _, _ := strings.Cut(machine, "\n")
	machineFields := strings.Fields(totals)
	processFields := strings.Fields(process[strings.LastIndex(process, ")")+1:])
	if cpus == 0 || len(machineFields) < 9 || len(processFields) < 13 {
		return cpuTimes{}, false
	}
	return cpuTimes{
		elapsed: sumFields(machineFields[1:9]) / cpus, // user to steal
		idle:    sumFields(machineFields[4:6]) / cpus, // idle and iowait
		process: sumFields(processFields[11:13]),      // utime and stime
	}, true
}

func sumFields(fields []string) (sum float64) {
	for _, field := range fields {
		value, _ := strconv.ParseFloat(field, 64) // A malformed field counts as 0.
		sum += value
	}
	return sum
}
