package replica

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// mortal counts keys, but for one, which ends the process.
type mortal struct{ counts }

const fatal, ended = "fatal", 7

func (m mortal) Apply(b *Batch) error {
	for _, c := range b.Commands {
		if string(c.Body) == fatal {
			os.Exit(ended)
		}
	}
	return m.counts.Apply(b)
}

// TestFatalCommand: a command that ends the process does so twice. The third process leaves it
// alone, says so, and serves everything else, which has lost nothing.
func TestFatalCommand(t *testing.T) {
	const folder = "REPLICA_TEST_FATAL"
	if dir := os.Getenv(folder); dir != "" {
		live(t, dir)
		return
	}
	dir := t.TempDir()
	for _, want := range []int{ended, ended, 0} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFatalCommand$") //#nosec G204 -- this test
		cmd.Env = append(os.Environ(), folder+"="+dir)
		out, err := cmd.CombinedOutput()
		if got := cmd.ProcessState.ExitCode(); got != want {
			t.Fatalf("the process has ended with %d, %v, want %d:\n%s", got, err, want, out)
		}
	}
}

// live is one of the processes.
func live(t *testing.T, dir string) {
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", Network: simnet.New(1).Host("127.0.0.1"), DataDir: dir,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	log := NewLog(ck, "counts", func(int) (Machine, error) { return mortal{counts{}}, nil }, LogOptions{})
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	did := func(key, command, want string) {
		if answer, err := log.Do(ctx, key, []byte(command)); err != nil || string(answer) != want {
			t.Fatalf("%s: %q, %v, want %q", command, answer, err, want)
		}
	}
	other := "b" // is in another partition
	for in, _ := log.partition("a"); ; other += "b" {
		if p, _ := log.partition(other); p != in {
			break
		}
	}
	if before, err := log.Read(ctx, "a", []byte("a")); err == nil && string(before) == "0" {
		did("a", "a", "1")
		did(other, "b", "1")
	}
	_, err = log.Do(ctx, "a", []byte(fatal))
	what := regexp.MustCompile(`data\?key=([^']+)`).FindStringSubmatch(err.Error())
	if !errors.Is(err, ErrFatal) || !errors.Is(err, ErrUnavailable) || what == nil {
		t.Fatalf("the command: %v, want ErrFatal, and what to do", err)
	}
	did(other, "b", "2")
	if err := ck.SetCustomData(ctx, what[1], nil); err != nil {
		t.Fatal(err)
	}
	for errors.Is(err, ErrFatal) { // until this node has heard of it
		_, err = log.Read(ctx, "a", []byte("a"))
	}
	did("a", "a", "2")
	if err := ck.Stop(); err != nil {
		t.Fatal(err)
	}
}

// TestFatalMethod: a call that ends the process of who serves it is brought to two nodes, and to
// no third, by callers on nodes and outside.
func TestFatalMethod(t *testing.T) {
	type app struct {
		table *Table[int]
		die   Call[int, int]
	}
	var kill func(node string)
	var died atomic.Int64
	declare := func(ck *clusterkit.ClusterKit) app {
		a := app{table: New[int](ck, "numbers", Options{})}
		a.die = Method(a.table, "die", func(*int, *Tx, int) (int, error) {
			died.Add(1)
			kill(ck.GetMyNodeID())
			return 0, errors.New("nobody hears of this")
		})
		return a
	}
	lab.Run(t, 5, true, declare, func(l *lab.Lab[app]) {
		kill = func(node string) { l.Crash(int(node[len(node)-1] - '0')) }
		c := outsider(l)
		defer c.Close()
		far, err := Dial[int](c, "numbers", Options{})
		if err != nil {
			l.T.Fatal(err)
		}
		call := func(from string, die Call[int, int]) {
			l.T.Helper()
			died.Store(0)
			ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
			defer cancel()
			if _, err := die(ctx, "key", 1); !errors.Is(err, ErrUnknown) || !errors.Is(err, errDeadly) ||
				died.Load() != most {
				l.T.Errorf("%s: %d nodes have ended, and the caller is told %v", from, died.Load(), err)
			}
			for i := 1; i <= 5; i++ {
				if l.Running()[i] == nil {
					l.Start(i)
				}
			}
			l.Healthy()
		}
		call("outside", Method(far, "die", func(*int, *Tx, int) (int, error) { return 0, nil }))
		p, err := l.Running()[1].Kit.GetPartition("key")
		if err != nil {
			l.T.Fatal(err)
		}
		for _, n := range l.Running() {
			if p.Replica(n.Kit.GetMyNodeID()) == nil {
				call("on a node", n.App.die)
				break
			}
		}
	})
}
