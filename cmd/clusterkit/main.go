package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/util/interrupt"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// Exit codes.
const (
	exitOK         = 0
	exitFailed     = 1 // the operation failed or was rejected
	exitUsage      = 2
	exitIncomplete = 3 // a backup, a restore, a list of changes, a revert or an import has left something out
)

// The exit codes of "status --check" besides exitOK. A usage error thus counts as critical too.
const (
	exitDegraded = 1
	exitCritical = 2 // also if the health is unknown
)

// exitError is an error that chooses the exit code.
type exitError struct {
	error
	code int
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	code := run(ctx, os.Args[1:], interrupt.NewFile(ctx, os.Stdout), os.Stderr)
	stop()
	os.Exit(code)
}

// cli defines the command line for the kong parser. Each command has a method Run(*env) error.
// The help lists the groups in this order, with the everyday commands first.
type cli struct {
	Observe struct {
		Status     statusCmd     `cmd:"" help:"Show the nodes, the leader, and partition health and balance."`
		Partitions partitionsCmd `cmd:"" help:"List the partitions with their states, primaries and replicas."`
		Failovers  failoversCmd  `cmd:"" help:"List the recent failovers, and how long each took."`
		Watch      watchCmd      `cmd:"" help:"Stream cluster changes, one per line."`
		Key        keyCmd        `cmd:"" help:"Show the partition, primary and replicas of a key."`
		Debug      debugCmd      `cmd:"" help:"Write an archive for a bug report, without secrets or data."`
		Version    versionCmd    `cmd:"" help:"Print the release of this program."`
	} `embed:"" group:"See what the cluster does"`

	Nodes struct {
		Restart  restartCmd `cmd:"" help:"Check that a node can restart safely, and hand over its primary roles."`
		Upgrade  upgradeCmd `cmd:"" help:"Raise the cluster version after every node runs a new release."`
		Leave    drainCmd   `cmd:"" help:"Drain a node, remove it from the cluster, and shut it down."`
		Drain    drainCmd   `cmd:"" help:"Move all primaries and replicas off a node."`
		Cordon   nodeCmd    `cmd:"" help:"Stop assigning new replicas to a node. It keeps its current ones."`
		Uncordon nodeCmd    `cmd:"" help:"Cancel a cordon or a drain."`
	} `embed:"" group:"Restart, upgrade and retire nodes"`

	Data struct {
		Table   tableCmd   `cmd:"" help:"List, alter and drop tables, and read, write, scan and watch their keys."`
		Machine machineCmd `cmd:"" help:"Upgrade or repair a state machine, or skip a command that stops it."`
	} `embed:"" group:"Work with tables and state machines"`

	Placement struct {
		Settings  settingsCmd  `cmd:"" help:"Show or change cluster settings, such as the replication factor."`
		Plan      planCmd      `cmd:"" help:"Preview the moves after a change of nodes, weights or replication factor."`
		Weight    weightCmd    `cmd:"" help:"Set a node's share of replicas and primaries."`
		Move      moveCmd      `cmd:"" help:"Move a partition from one node to another, and pin it there."`
		Unpin     unpinCmd     `cmd:"" help:"Let the planner move a pinned partition again."`
		Split     splitCmd     `cmd:"" help:"Split every partition in two, without moving data."`
		Rebalance rebalanceCmd `cmd:"" help:"Start rebalancing now."`
		Pause     pauseCmd     `cmd:"" help:"Pause healing and balancing. Failover stays active."`
		Resume    rebalanceCmd `cmd:"" help:"Resume healing and balancing."`
	} `embed:"" group:"Change settings and placement"`

	Backups struct {
		Backup       backupCmd       `cmd:"" help:"Write a backup to standard output, or keep archiving every change."`
		VerifyBackup verifyBackupCmd `cmd:"" help:"Verify and describe a backup or an archive, without a cluster."`
		Restore      restoreCmd      `cmd:"" help:"Restore a backup, or a moment of an archive, into a cluster."`
	} `embed:"" group:"Back up and restore"`

	Recovery struct {
		Remove  removeCmd  `cmd:"" help:"Remove a permanently failed node from the cluster."`
		Verify  verifyCmd  `cmd:"" help:"Read all replicas of all tables from disk, and compare their checksums."`
		Reset   resetCmd   `cmd:"" help:"Retry the failed data copy of a replica."`
		Promote promoteCmd `cmd:"" help:"Force a node to become primary of offline partitions. May lose data."`
		Inspect inspectCmd `cmd:"" help:"Show the Raft state in the data directory of a stopped node."`
		Recover recoverCmd `cmd:"" help:"Recover a cluster that has permanently lost its Raft quorum."`

		RepairTopology repairTopologyCmd `cmd:"" help:"Give a stopped node the topology of another, and keep its data."`
	} `embed:"" group:"Recover from a failure"`

	Security struct {
		Keys keysCmd `cmd:"" help:"Create a cluster's secret, or show its certificate and token."`
		Cert certCmd `cmd:"" help:"Issue client certificates, or create your own CA."`
	} `embed:"" group:"Create secrets and certificates"`

	VersionFlag kong.VersionFlag `name:"version" hidden:"" help:"Print the release of this program."`
}

// env is the environment in which a command runs. Tests replace the streams and the clock.
type env struct {
	ctx    context.Context
	stdin  io.Reader
	stdout io.Writer // results
	stderr io.Writer // progress and warnings
	now    func() time.Time
	// interactive means that stdin is a terminal, so a command may ask for confirmation.
	interactive bool

	command string // name of the selected command, such as "drain"
}

// exitPanic carries an exit code from the parser to run. After kong prints help, it calls an
// exit function that must not return. Ours panics, because os.Exit would terminate tests.
type exitPanic int

// run parses and runs one command line, and returns the exit code.
// It blocks until the command finishes or ctx is canceled.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) (code int) {
	defer func() {
		if p := recover(); p != nil {
			exitCode, ok := p.(exitPanic)
			if !ok {
				panic(p)
			}
			code = int(exitCode)
		}
	}()
	if i := slices.IndexFunc(args, containsSecret); i >= 0 {
		safePrintf(stderr, "clusterkit: argument %d contains a cluster's secret: put it in a file for --secret-file, "+
			"or in CLUSTER_SECRET, and delete it from your shell's history\n", i+1)
		return exitUsage
	}
	stderr = hideCredentials(stderr, args)
	parser, err := newParser(stdout, stderr, withoutOtherCommands(args))
	if err != nil {
		panic(err) // a bug in the struct tags of cli, not a user error
	}
	command, err := parser.Parse(args)
	if err != nil {
		safePrintf(stderr, "clusterkit: %v\nRun \"clusterkit --help\" for usage.\n", err)
		return exitUsage
	}
	e := &env{
		ctx: ctx, stdin: interrupt.NewFile(ctx, os.Stdin), stdout: stdout, stderr: stderr,
		now: time.Now, interactive: isTerminal(os.Stdin), command: command.Selected().Name,
	}
	if err := command.Run(e); err != nil {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			err = fmt.Errorf("interrupted, so any output is incomplete, and any change may still take effect: %w", err)
		}
		safePrintf(stderr, "clusterkit: %v\n", err)
		if exit, ok := errors.AsType[exitError](err); ok {
			return exit.code
		}
		if errors.Is(err, backup.ErrIncomplete) {
			return exitIncomplete
		}
		return exitFailed
	}
	return exitOK
}

// newParser returns the command-line parser. The parser panics with an exitPanic after --help and --version.
func newParser(stdout, stderr io.Writer, options ...kong.Option) (*kong.Kong, error) {
	return kong.New(&cli{}, append(options,
		kong.Name("clusterkit"),
		kong.Description("Administer a ClusterKit cluster: show and change its state and its tables, "+
			"issue certificates, and recover from a lost quorum."),
		kong.Vars{"version": versionLine},
		kong.Writers(stdout, stderr),
		kong.Exit(func(code int) { panic(exitPanic(code)) }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true, WrapUpperBound: 100}),
		kong.TypeMapper(reflect.TypeFor[time.Duration](), kong.MapperFunc(decodeDuration)),
		kong.KindMapper(reflect.String, kong.MapperFunc(decodeExactString)),
		kong.NamedMapper("list", kong.MapperFunc(decodeList)),
	)...)
}

// withoutOtherCommands makes the parser skip the commands that the leading words of args rule out. Building all
// commands takes longer than most requests to a node.
func withoutOtherCommands(args []string) kong.Option {
	var others []string
	group := reflect.TypeFor[cli]()
	for _, word := range args {
		commands := commandsOf(group)
		i := slices.IndexFunc(commands, func(c reflect.StructField) bool { return strings.ToLower(c.Name) == word })
		if i < 0 {
			break
		}
		for _, other := range slices.Concat(commands[:i], commands[i+1:]) {
			others = append(others, group.Name()+`\.`+other.Name)
		}
		group = commands[i].Type
	}
	return kong.IgnoreFields("^(" + strings.Join(others, "|") + ")$")
}

// commandsOf returns the fields of a struct that are its subcommands.
func commandsOf(group reflect.Type) (commands []reflect.StructField) {
	for field := range group.Fields() {
		if _, ok := field.Tag.Lookup("cmd"); ok {
			commands = append(commands, field)
		} else if _, ok := field.Tag.Lookup("embed"); ok {
			commands = append(commands, commandsOf(field.Type)...)
		}
	}
	return commands
}

// versionLine is the output of "clusterkit version" and "clusterkit --version".
const versionLine = "clusterkit " + version.Release

type versionCmd struct{}

// Run prints the release of this program. It contacts no node.
func (c *versionCmd) Run(e *env) error {
	safePrintf(e.stdout, "%s\n", versionLine)
	return nil
}
