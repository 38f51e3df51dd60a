// Package command implements the command line of the harness: subcommands, progress, the result
// table, JSON output and the exit status.
package command

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/report"
)

// Command is a subcommand.
type Command struct {
	Name string
	// Summary is one line for the help text.
	Summary string
	// Setup declares the flags and returns the function that runs after they are parsed.
	Setup func(flags Flags) Run
}

// Run performs a subcommand. It adds its measurements and checks to env.Report, and returns an
// error only if it cannot continue.
type Run func(ctx context.Context, env *Env) error

// Exit statuses.
const (
	exitFailed = 1 // an error, a missed target or a failed check
	exitUsage  = 2
)

// Main runs the subcommand that the arguments name, and exits. If cluster.ServeVariable is set,
// it runs a node of that system instead.
func Main(commands []Command, systems []cluster.System) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	p := program{commands: commands, systems: systems, stdout: os.Stdout, stderr: os.Stderr}
	var status int
	if name := os.Getenv(cluster.ServeVariable); name != "" {
		status = p.exitStatus(p.serve(ctx, name))
	} else {
		status = p.run(ctx, os.Args[1:])
	}
	stop()
	os.Exit(status)
}

type program struct {
	commands       []Command
	systems        []cluster.System
	stdout, stderr io.Writer
}

func (p program) serve(ctx context.Context, name string) error {
	system, err := choose("system", name, p.systems, systemName)
	if err != nil {
		return err
	}
	if system.Serve == nil {
		return fmt.Errorf("system %s has its own node program: unset %s", name, cluster.ServeVariable)
	}
	return system.Serve(ctx)
}

func (p program) run(ctx context.Context, args []string) int {
	var baseline comparison
	global := flag.NewFlagSet("bench", flag.ContinueOnError)
	global.SetOutput(p.stderr)
	global.Usage = p.usage
	global.StringVar(&baseline.commit, "baseline", "", "")
	global.IntVar(&baseline.rounds, "rounds", 3, "")
	if err := global.Parse(args); errors.Is(err, flag.ErrHelp) {
		return 0
	} else if err != nil {
		return exitUsage
	}
	if global.Arg(0) == "help" {
		p.usage()
		return 0
	}
	if global.NArg() == 0 || baseline.rounds < 1 || (baseline.commit == "" && global.NFlag() > 0) {
		p.usage()
		return exitUsage
	}
	command, err := choose("subcommand", global.Arg(0), p.commands, func(c Command) string { return c.Name })
	if err != nil {
		p.exitStatus(err)
		return exitUsage
	}
	env := &Env{Report: report.New("bench " + strings.Join(args, " ")), Logf: report.Progress(p.stderr)}
	flags := Flags{flag.NewFlagSet("bench "+command.Name, flag.ContinueOnError), p.systems, make(map[string]int)}
	flags.SetOutput(p.stderr)
	output := flags.String("o", "", "write the results as JSON to this `file`")
	flags.Uint64Var(&env.Seed, "seed", 1, "seed for workloads and faults")
	run := command.Setup(flags)
	if err := flags.Parse(global.Args()[1:]); errors.Is(err, flag.ErrHelp) {
		return 0
	} else if err != nil {
		return exitUsage
	}
	err = flags.checkRanges()
	if flags.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q: see %s -help", flags.Arg(0), flags.Name())
	}
	if err != nil {
		p.exitStatus(err)
		return exitUsage
	}
	if baseline.commit != "" {
		baseline.args = global.Args()
		run = baseline.run
	}
	return p.exitStatus(p.execute(ctx, run, env, *output))
}

// execute runs a subcommand and prints its results, even if it has failed halfway.
func (p program) execute(ctx context.Context, run Run, env *Env, output string) error {
	err := run(ctx, env)
	if _, ok := errors.AsType[childExit](err); ok {
		return errors.Join(err, env.close(false, false))
	}
	if len(env.Report.Series)+len(env.Report.Checks)+len(env.Report.Notes) > 0 {
		_, _ = fmt.Fprint(p.stdout, env.Report)
	}
	keepData := slices.ContainsFunc(env.Report.Checks, func(c report.Check) bool { return c.Error != "" })
	if err != nil {
		env.Report.Check("bench", "completed", err)
	}
	err = env.Report.Err()
	if output != "" {
		err = errors.Join(err, env.Report.Save(output))
	}
	keepLogs := err != nil && ctx.Err() == nil
	return errors.Join(err, env.close(keepLogs, keepData))
}

// exitStatus prints the error, if any, and returns the corresponding status.
func (p program) exitStatus(err error) int {
	if child, ok := errors.AsType[childExit](err); ok {
		return int(child)
	}
	if err != nil {
		_, _ = fmt.Fprintln(p.stderr, err)
		return exitFailed
	}
	return 0
}

func (p program) usage() {
	text := `Usage: bench [-baseline COMMIT [-rounds N]] SUBCOMMAND [flags]

With -baseline, the subcommand runs on COMMIT and on the current sources in N alternating
rounds (default 3, at least 1), and the results include the ratios.

Subcommands (each accepts -help):
`
	for _, c := range p.commands {
		text += fmt.Sprintf("  %-18s %s\n", c.Name, c.Summary)
	}
	text += "\nSystems, and where they store an acknowledged write:\n"
	for _, s := range p.systems {
		text += fmt.Sprintf("  %-18s %s\n", s.Name, s.Durability)
	}
	_, _ = fmt.Fprint(p.stderr, text)
}
