package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"reflect"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit/internal/plain"
)

// The exit codes.
const (
	exitDone   = 0
	exitFailed = 1 // refused, or tried and failed
	exitUsage  = 2
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// commands is the command line. A command has a Run(*env) error.
type commands struct {
	Status   status   `cmd:"" help:"Show the nodes, the leader, and how the partitions are and are spread."`
	Watch    watch    `cmd:"" help:"Follow the changes of the cluster, one line each."`
	Key      key      `cmd:"" help:"Show which partition a key belongs to, and who serves it."`
	Promote  promote  `cmd:"" help:"Have a node serve partitions that wait for others, with the copies that it has."`
	Settings settings `cmd:"" help:"Show or change the cluster's settings: healing, copies, voters, the replication factor."`

	Restart  restart  `cmd:"" help:"Ask whether a node may be restarted now, and have it hand over."`
	Replace  replace  `cmd:"" help:"Have a new node take the place of an old one, which leaves."`
	Drain    emptying `cmd:"" help:"Move every role and replica of a node to others."`
	Leave    emptying `cmd:"" help:"Drain a node, take it out of the cluster, and end its process."`
	Remove   remove   `cmd:"" help:"Take a node that is gone out of the cluster."`
	Cordon   ofNode   `cmd:"" help:"Let a node keep what it has, and give it nothing new."`
	Uncordon ofNode   `cmd:"" help:"End a cordon or a drain."`
	Weight   weight   `cmd:"" help:"Set a node's share of replicas and primaries."`

	Plan      plan      `cmd:"" help:"Show what would move if nodes joined, left or weighed more, or copies were added."`
	Move      move      `cmd:"" help:"Move a partition from one node to another."`
	Split     splitting `cmd:"" help:"Make two of each partition, where it is."`
	Reset     reset     `cmd:"" help:"Have a replica whose copy was given up copy again."`
	Rebalance simple    `cmd:"" help:"Have the leader plan now."`
	Pause     pause     `cmd:"" help:"Stop healing and balancing; failover goes on."`
	Resume    simple    `cmd:"" help:"End a pause."`
	Post      post      `cmd:"" help:"Ask for any operation of the HTTP API by its path."`

	Backup  backup     `cmd:"" help:"Print the cluster's settings and metadata."`
	Restore restore    `cmd:"" help:"Give a cluster the settings and metadata of another one."`
	Inspect inspect    `cmd:"" help:"Show what the DataDir of a stopped node holds."`
	Recover recovering `cmd:"" help:"Make a stopped node the one that decides, when Raft's quorum is lost for good."`

	Keys       keys       `cmd:"" help:"Make keys for gossip."`
	Cert       cert       `cmd:"" help:"Make certificates for nodes and clients."`
	Completion completion `cmd:"" help:"Print what has a shell complete command lines."`
}

// env is what a command has of the world.
type env struct {
	ctx context.Context
	in  io.Reader // standard input
	out io.Writer // the answer
	err io.Writer // remarks
	now func() time.Time

	command string            // the one that runs, such as drain
	model   *kong.Application // all of them
}

// exit is how kong leaves: after --help, with the code to exit with.
type exit int

// run parses and runs one command line and returns the code to exit with. It
// blocks until the command is done or the context ends.
func run(ctx context.Context, args []string, out, errs io.Writer) (code int) {
	defer func() {
		if p := recover(); p != nil {
			e, ok := p.(exit)
			if !ok {
				panic(p)
			}
			code = int(e)
		}
	}()
	parser, err := newParser(out, errs)
	if err != nil {
		panic(err) // the command line below is wrong, not the one given
	}
	command, err := parser.Parse(args)
	if err != nil {
		say(errs, "clusterkit: %v\nclusterkit --help says more.\n", err)
		return exitUsage
	}
	e := &env{
		ctx: ctx, in: os.Stdin, out: out, err: errs, now: time.Now, command: command.Selected().Name,
		model: parser.Model,
	}
	if err := command.Run(e); err != nil {
		say(errs, "clusterkit: %v\n", err)
		return exitFailed
	}
	return exitDone
}

// newParser returns what reads a command line. It panics with an exit after
// --help.
func newParser(out, errs io.Writer) (*kong.Kong, error) {
	return kong.New(&commands{},
		kong.Name("clusterkit"),
		kong.Description("Looks after a ClusterKit cluster: shows and changes it, makes its certificates, "+
			"and repairs the DataDir of a stopped node."),
		kong.Writers(out, errs),
		kong.Exit(func(code int) { panic(exit(code)) }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, WrapUpperBound: 100}),
	)
}

// say writes what a person reads. Nobody can be told that it cannot be written. What
// it is given may come from a node that was taken over, or from whoever answers in its
// place: only the format can begin a line or move the cursor.
func say(w io.Writer, format string, args ...any) {
	for i, a := range args {
		switch a := a.(type) {
		case error:
			args[i] = plain.Lines(a.Error()) // several errors have a line each
		case fmt.Stringer:
			args[i] = plain.Text(a.String())
		default:
			if v := reflect.ValueOf(a); v.Kind() == reflect.String {
				args[i] = plain.Text(v.String())
			}
		}
	}
	_, _ = fmt.Fprintf(w, format, args...)
}
