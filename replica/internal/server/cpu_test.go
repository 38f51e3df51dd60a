package server

import (
	"fmt"
	"os"
	"runtime"
	"testing"
	"testing/fstest"
)

func TestCPUMeter_ReportsTheScarcerLimit(t *testing.T) {
	proc := fstest.MapFS{}
	meter := cpuMeter{proc: proc}
	meter.update(1)
	for _, step := range []struct {
		name                string
		user, idle, process int
		want                float64
	}{
		{"the first sample", 1000, 1000, 500, 0},
		{"a busy machine", 1150, 1050, 510, 0.75},
		{"a short period", 1150, 1052, 510, 0.75},
		{"a process at its limit", 1250, 1150, 610, 1},
		{"an idle machine", 1250, 1350, 610, 0},
	} {
		const machine, process = "cpu  %d 0 0 %d 0 0 0 0 0 0\ncpu0\ncpu1\n", "7 (a) b) S 1 1 1 1 1 1 1 1 1 1 %d 0 9 9"
		proc["stat"] = &fstest.MapFile{Data: fmt.Appendf(nil, machine, step.user, step.idle)}
		proc["self/stat"] = &fstest.MapFile{Data: fmt.Appendf(nil, process, step.process)}
		meter.update(1)
		if meter.utilization != step.want {
			t.Errorf("after %s, the utilization is %v, want %v", step.name, meter.utilization, step.want)
		}
	}
}

func TestReadCPUTimes_ReadsTheKernel(t *testing.T) {
	if times, ok := readCPUTimes(os.DirFS("/proc")); runtime.GOOS == "linux" && (!ok || times.idle > times.elapsed) {
		t.Errorf("readCPUTimes = %+v, %v", times, ok)
	}
}
