// Package command implements the command line of the harness: subcommands, progress, the result
// table, JSON and HTML output, and the exit status.
package command

import (
	"cmp"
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

	"github.com/skshohagmiah/clusterkit/bench/command/render"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// Command is a subcommand.
type Command struct {
	Name string
	// Summary is one line for the help text.
	Summary string
	// Setup declares the flags and returns the function that runs after they are parsed.
	Setup func(flags Flags) Run
}

// Group is a section of the help text.
type Group struct {
	Title    string
	Commands []Command
}

// Run performs a subcommand. It adds its measurements and checks to env.Report, and returns an
// error only if it cannot continue.
type Run func(ctx context.Context, env *Env) error

// Exit statuses.
const (
	exitFailed = 1 // an error, a failed check, or a missed target with -check
	exitUsage  = 2
)

// Main runs the subcommand that the arguments name, and exits. The default is the first one. If
// cluster.ServeVariable is set, Main runs a node of that system instead.
func Main(groups []Group, systems []cluster.System) {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it.
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	// Ctrl-C also ends the reader of a pipe. A later line of progress must not end the program before its cleanup.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	p := program{groups: groups, systems: systems, stdout: os.Stdout, stderr: os.Stderr}
	var status int
	if name := os.Getenv(cluster.ServeVariable); name != "" {
		status = p.exitStatus(p.serve(ctx, name))
	} else {
		p.ignored = ignoreVariables()
		status = p.run(ctx, os.Args[1:])
	}
	stop()
	os.Exit(status)
}

type program struct {
	groups         []Group
	systems        []cluster.System
	stdout, stderr io.Writer
	ignored        []string // see Env.Ignored
}

// ignoreVariables returns the cluster.Variables that are set, and removes them, because the harness's own clients would
// read some. It keeps the credentials for the user's own cluster, which only the flags that name such a cluster use.
func ignoreVariables() (set []string) {
	credentials := []string{"CLUSTERKIT_TOKEN", "CLUSTERKIT_CA", "CLUSTERKIT_CERT", "CLUSTERKIT_KEY"}
	for _, name := range cluster.Variables() {
		if os.Getenv(name) != "" {
			set = append(set, name)
		}
		if !slices.Contains(credentials, name) {
			_ = os.Unsetenv(name) // The name is valid.
		}
	}
	return set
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

// outputFlags are the flags that every subcommand accepts, before or after its name.
type outputFlags struct {
	json, html, plots string
	check             bool
}

func (o *outputFlags) declare(flags *flag.FlagSet) {
	flags.StringVar(&o.json, "o", o.json, "write the results as JSON to this `file`")
	flags.StringVar(&o.html, "html", o.html, "write the results and plots as HTML to this `file`")
	flags.StringVar(&o.plots, "plots", o.plots, "write each plot as an SVG file to this `directory`")
	flags.BoolVar(&o.check, "check", o.check, "fail if a target is missed")
}

func (p program) run(ctx context.Context, args []string) int {
	var baseline comparison
	var output outputFlags
	global := flag.NewFlagSet("bench", flag.ContinueOnError)
	global.SetOutput(p.stderr)
	global.Usage = p.usage
	global.StringVar(&baseline.commit, "baseline", "", "")
	global.IntVar(&baseline.rounds, "rounds", 0, "")
	output.declare(global)
	if err := global.Parse(args); errors.Is(err, flag.ErrHelp) {
		return 0
	} else if err != nil {
		return exitUsage
	}
	if global.Arg(0) == "help" {
		p.usage()
		return 0
	}
	if baseline.rounds < 0 || (baseline.commit == "" && baseline.rounds > 0) {
		p.usage()
		return exitUsage
	}
	line := global.Args()
	if len(line) == 0 {
		line = []string{p.groups[0].Commands[0].Name}
	}
	env := &Env{
		Report: report.New(titleOf(args)), Logf: report.Progress(p.stderr), Seed: 1, Ignored: p.ignored, program: p,
	}
	run, err := p.parse(line, env, &output)
	if errors.Is(err, flag.ErrHelp) {
		return 0
	} else if err != nil {
		return exitUsage
	}
	if len(p.ignored) > 0 {
		env.Logf("the harness's nodes ignore %s; to pass a variable on, put %s before its name",
			strings.Join(p.ignored, ", "), cluster.PassPrefix)
	}
	if baseline.commit != "" {
		baseline.args = line
		baseline.rounds = cmp.Or(baseline.rounds, 3)
		run = baseline.run
	}
	return p.exitStatus(p.execute(ctx, run, env, output))
}

// parse returns the function for a subcommand and its flags. It also prints its error.
func (p program) parse(line []string, env *Env, output *outputFlags) (Run, error) {
	var commands []Command
	for _, group := range p.groups {
		commands = append(commands, group.Commands...)
	}
	command, err := choose("subcommand", line[0], commands, func(c Command) string { return c.Name })
	if err != nil {
		p.exitStatus(err)
		return nil, err
	}
	flags := NewFlags(flag.NewFlagSet("bench "+command.Name, flag.ContinueOnError), p.systems)
	flags.SetOutput(p.stderr)
	output.declare(flags.FlagSet)
	flags.Uint64Var(&env.Seed, "seed", env.Seed, "seed for workloads and faults")
	run := command.Setup(flags)
	if err := flags.Parse(line[1:]); err != nil {
		return nil, err
	}
	for add := *flags.argument; add != nil && flags.NArg() > 0; {
		if err := add(flags.Arg(0)); err != nil {
			p.exitStatus(err)
			return nil, err
		}
		if err := flags.Parse(flags.Args()[1:]); err != nil {
			return nil, err
		}
	}
	err = flags.checkRanges()
	if flags.NArg() > 0 {
		// The argument may be a URL or the value of a header, with credentials.
		err = fmt.Errorf("unexpected argument at position %d: quote a value that has spaces, or see %s -help",
			len(line)-flags.NArg(), flags.Name())
	}
	p.exitStatus(err)
	return run, err
}

// execute runs a subcommand and prints its results, even if it has failed halfway.
func (p program) execute(ctx context.Context, run Run, env *Env, output outputFlags) error {
	err := run(ctx, env)
	if _, ok := errors.AsType[childExit](err); ok {
		return errors.Join(err, env.close(false, false))
	}
	results := env.Report
	results.Finish()
	if len(results.Series)+len(results.Checks)+len(results.Notes) > 0 {
		_, _ = fmt.Fprint(p.stdout, results)
	} else if err != nil { // A report would have only the error, which may quote a mistyped flag with credentials.
		return errors.Join(err, env.close(ctx.Err() == nil, false))
	}
	keepData := results.FailedChecks() != nil
	if err != nil {
		results.Check("bench", "completed", err)
	}
	err = errors.Join(results.FailedChecks(), p.save(results, output))
	if missed := results.MissedTargets(); output.check {
		err = errors.Join(err, missed)
	} else if missed != nil {
		_, _ = fmt.Fprintf(p.stderr, "\nThese targets were missed. That is an error only with -check.\n%v\n", missed)
	}
	keepLogs := err != nil && ctx.Err() == nil
	return errors.Join(err, env.close(keepLogs, keepData))
}

// save writes the files that the flags name.
func (p program) save(results *report.Report, output outputFlags) (err error) {
	if output.json != "" {
		err = results.Save(output.json)
	}
	if output.plots != "" {
		err = errors.Join(err, render.SavePlots(results, output.plots))
	}
	if output.html == "" {
		return err
	}
	if htmlErr := render.SaveHTML(results, output.html); htmlErr != nil {
		return errors.Join(err, htmlErr)
	}
	_, _ = fmt.Fprintf(p.stdout, "\nThe report with all figures and plots is %s\n", output.html)
	return err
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
	text := `Usage: bench [-baseline COMMIT [-rounds N]] [SUBCOMMAND] [flags]

The default is the first subcommand. Each one lists its flags with -help. A missed target fails
a run only with -check. With -baseline, the subcommand runs on COMMIT and on the current sources
in N alternating rounds (default 3), and the results include the ratios.
`
	for _, group := range p.groups {
		text += "\n" + group.Title + ":\n"
		for _, c := range group.Commands {
			text += fmt.Sprintf("  %-18s %s\n", c.Name, c.Summary)
		}
	}
	text += "\nSystems, and where they store an acknowledged write:\n"
	for _, s := range p.systems {
		text += fmt.Sprintf("  %-18s %s\n", s.Name, s.Durability)
	}
	_, _ = fmt.Fprint(p.stderr, text)
}
