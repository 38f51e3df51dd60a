package report

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
)

// busyPercent is the share of the CPU time above which other programs disturb a measurement.
const busyPercent = 15

// MachineLoad says how busy the machine was with other work.
type MachineLoad struct {
	// Average is the one-minute load average at the start of the run.
	Average float64 `json:"average"`
	// OtherCPU is the share of all CPU time that other programs and the hypervisor used during the run, in percent.
	OtherCPU float64 `json:"other_cpu_percent"`
}

// Busy reports whether other work has disturbed the measurements.
func (l MachineLoad) Busy() bool { return l.OtherCPU > busyPercent }

// String describes the load, and warns if the machine was busy.
func (l MachineLoad) String() string {
	text := fmt.Sprintf("The load average was %.1f at the start, and other programs used %.0f %% of the CPU time.",
		l.Average, l.OtherCPU)
	if l.Busy() {
		text += " WARNING: The machine was busy, so the figures are too pessimistic. Repeat the run on an idle machine."
	}
	return text
}

func describeMachine() string {
	if runtime.GOOS != "linux" {
		return fmt.Sprintf("%d cores, %s/%s, %s", runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, runtime.Version())
	}
	_, model, _ := strings.Cut(readProc("cpuinfo"), "model name\t: ")
	model, _, _ = strings.Cut(model, "\n")
	kernel, _, _ := strings.Cut(strings.TrimSpace(readProc("sys/kernel/osrelease")), "-")
	return fmt.Sprintf("%d cores (%s), Linux %s, %s", runtime.NumCPU(), model, kernel, runtime.Version())
}

// readProc returns a file of /proc, or "" on a system without it.
func readProc(name string) string {
	text, _ := os.ReadFile("/proc/" + name) //#nosec G304 -- the names are constants
	return string(text)
}

// cpuSample holds the CPU time since boot, in clock ticks; see proc_stat(5) and proc_pid_stat(5).
type cpuSample struct {
	total, busy float64
	// own is the time of this process and of the children that it has waited for.
	own         float64
	loadAverage float64
}

func sampleCPU() cpuSample {
	process := readProc("self/stat")
	process = process[strings.LastIndex(process, ")")+1:] // The name of the program may contain spaces.
	machine := readProc("stat")
	return cpuSample{
		total: sumFields(machine, 1, 2, 3, 4, 5, 6, 7, 8),
		// These are user, nice, system and steal. Interrupts mostly serve the packets of the benchmark.
		busy:        sumFields(machine, 1, 2, 3, 8),
		own:         sumFields(process, 11, 12, 13, 14), // utime, stime, cutime and cstime
		loadAverage: sumFields(readProc("loadavg"), 0),
	}
}

// sumFields adds up numbers in a text. A missing field counts as 0.
func sumFields(text string, indexes ...int) (sum float64) {
	fields := strings.Fields(text)
	for _, i := range indexes {
		if i < len(fields) {
			value, _ := strconv.ParseFloat(fields[i], 64)
			sum += value
		}
	}
	return sum
}

// loadBetween returns nil if the samples are too close to each other, or if the system has no /proc.
func loadBetween(start, end cpuSample) *MachineLoad {
	const minTicks = 200
	total := end.total - start.total
	if total < minTicks {
		return nil
	}
	other := (end.busy - start.busy) - (end.own - start.own)
	return &MachineLoad{Average: start.loadAverage, OtherCPU: max(0, 100*other/total)}
}
