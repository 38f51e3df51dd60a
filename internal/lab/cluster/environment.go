package cluster

import (
	"context"
	_ "embed" // for variablesFile
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
)

// PassPrefix marks a variable that is meant for the lab's processes. For example, BENCH_MIN_LEASE=50ms gives them
// MIN_LEASE=50ms, unless the lab sets that variable itself.
const PassPrefix = "BENCH_"

//go:embed variables.txt
var variablesFile string

// Variables returns the names of the environment variables that configure a node, a client or the CLI.
func Variables() (names []string) {
	for line := range strings.Lines(variablesFile) {
		if !strings.HasPrefix(line, "#") {
			names = append(names, strings.Fields(line)...)
		}
	}
	return names
}

// Environ returns the environment for a process of the lab. That is this program's environment without the Variables,
// which may describe a real cluster of the user, and with those that have the PassPrefix.
func Environ() (env []string) {
	names := Variables()
	isVariable := func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		if runtime.GOOS == "windows" {
			name = strings.ToUpper(name)
		}
		return slices.Contains(names, name)
	}
	env = slices.DeleteFunc(os.Environ(), isVariable)
	for _, name := range names {
		if value, ok := os.LookupEnv(PassPrefix + name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// Command is like exec.CommandContext, but the process gets the environment of Environ. Use it for every program that
// is built from this repository.
func Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...) //#nosec G204 -- the caller chooses the program
	cmd.Env = Environ()
	return cmd
}
