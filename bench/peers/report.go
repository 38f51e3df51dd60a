package main

import (
	"debug/buildinfo"
	_ "embed" // the page's template
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/lab/figures"
)

//go:embed peers.md.tmpl
var page string

// Of costs less is better, of speeds more. An earlier run is compared by these.
var (
	costs = []string{
		"kill_ms", "kill_back_ms", "hang_ms", "idle_cpu_percent", "idle_memory_mb", "writes_cpu_us",
		"writes_memory_mb",
	}
	speeds = []string{"writes_per_second_64", "reads_per_second_64"}
)

func newReport(command string) *figures.Report {
	r := figures.New(command, versions()...)
	r.Title = "ClusterKit beside its peers"
	r.Charts = []figures.Chart{
		{Title: "Without service after kill -9, ms (logarithmic)", Figure: "kill_ms", Logarithmic: true},
		{Title: "Without service after SIGSTOP, ms (logarithmic)", Figure: "hang_ms", Logarithmic: true},
		{Title: "Writes per second, 64 at once", Figure: "writes_per_second_64", But: func(e *figures.Entry) string {
			return ", " + e.Writes
		}},
		{Title: "Reads per second, 64 at once", Figure: "reads_per_second_64", But: func(e *figures.Entry) string {
			if e.Reads == linearizable {
				return ""
			}
			return ", " + e.Reads
		}},
	}
	return r
}

// versions asks the programs and libraries for theirs, as far as they are here.
func versions() (all []string) {
	for _, name := range []string{"etcd", "nats-server"} {
		if info, err := buildinfo.ReadFile(program("peers/" + name)); err == nil {
			all = append(all, name+" "+info.Main.Version)
		}
	}
	redis := exec.Command(program("peers/redis/redis-server"), "--version") //#nosec G204 -- unpacked by make
	redis.Env = append(os.Environ(), libraries())
	if out, err := redis.Output(); err == nil {
		_, version, _ := strings.Cut(string(out), "v=")
		all = append(all, "redis-server "+strings.Fields(version)[0])
	}
	own, _ := debug.ReadBuildInfo() // make builds by modules
	for _, m := range own.Deps {
		if slices.Contains([]string{
			"github.com/lni/dragonboat/v4", "github.com/hashicorp/memberlist", "github.com/hashicorp/raft",
		}, m.Path) {
			all = append(all, strings.TrimPrefix(m.Path, "github.com/")+" "+m.Version)
		}
	}
	return all
}
