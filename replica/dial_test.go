package replica

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// outsider is a program on a machine without a node.
func outsider[A any](l *lab.Lab[A]) *client.Client {
	from := l.Net.Host("10.0.1.1")
	c, err := client.New([]string{lab.IP(1) + ":8080", lab.IP(2) + ":8080", lab.IP(3) + ":8080"},
		client.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			return from.DialContext(ctx, addr)
		}))
	if err != nil {
		l.T.Fatal(err)
	}
	return c
}

// TestOutside: a program outside the cluster counts while nodes are killed, cut off and
// stopped, and partitions become two. Each change counts once, and a watcher sees the last one.
func TestOutside(t *testing.T) {
	virtual(t, 4, Options{}, func(l *lab.Lab[*Table[int]]) {
		c := outsider(l)
		defer c.Close()
		table, err := Dial[int](c, "table", Options{})
		if err != nil {
			l.T.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(l.T.Context(), 10*time.Minute)
		defer cancel()
		const callers, each = 6, 60
		var all, watching sync.WaitGroup
		var mu sync.Mutex
		var sums []int
		watching.Go(func() {
			for n, err := range table.Watch(ctx, "k") {
				if err != nil {
					l.T.Error(err)
				}
				if n == callers*each {
					return
				}
			}
			l.T.Error("the watcher has not seen the last change")
		})
		longest := time.Duration(0)
		for range callers {
			all.Go(func() {
				for range each {
					began := time.Now()
					sum, err := table.Update(ctx, "k", func(n *int, _ *Tx) error { *n++; return nil })
					if err != nil {
						l.T.Error(err)
						return
					}
					mu.Lock()
					sums, longest = append(sums, sum), max(longest, time.Since(began))
					mu.Unlock()
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		p, err := l.Running()[1].Kit.GetPartition("k")
		if err != nil {
			l.T.Fatal(err)
		}
		leads := func() int {
			for i, n := range l.Running() {
				if n == l.Primary(p.Index) {
					return i
				}
			}
			return 0
		}
		time.Sleep(time.Second)
		double(l)
		if p, err = l.Running()[1].Kit.GetPartition("k"); err != nil {
			l.T.Fatal(err)
		}
		first := leads()
		l.Crash(first)
		time.Sleep(time.Second)
		l.Start(first)
		l.Healthy()
		l.Net.Isolate(lab.IP(leads()))
		time.Sleep(2 * time.Second)
		l.Net.Heal()
		l.Healthy()
		l.Stop(leads())
		all.Wait()
		watching.Wait()
		slices.Sort(sums)
		for i, sum := range sums {
			if sum != i+1 {
				l.T.Fatalf("the sums are %v, want each from 1 to %d once", sums, callers*each)
			}
		}
		l.T.Logf("the longest change took %v", longest)
	})
}

// TestLogOutside: a program outside the cluster has commands carried out once while the node
// that leads is killed, and reads what they have made.
func TestLogOutside(t *testing.T) {
	lab.Run(t, 4, false, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil }, LogOptions{})
	}, func(l *lab.Lab[*Log]) {
		c := outsider(l)
		defer c.Close()
		log := DialLog(c, "counts")
		for i := range 60 {
			if i == 30 {
				p, err := l.Running()[1].Kit.GetPartition("k")
				if err != nil {
					l.T.Fatal(err)
				}
				for n, node := range l.Running() {
					if node == l.Primary(p.Index) {
						l.Crash(n)
						break
					}
				}
			}
			if answer, err := log.Do(l.T.Context(), "k", []byte("k")); string(answer) != strconv.Itoa(i+1) ||
				err != nil {
				l.T.Fatalf("command %d is answered %q, %v", i+1, answer, err)
			}
		}
		largest := append([]byte("k"), make([]byte, 1<<20-1)...)
		if _, err := log.Do(l.T.Context(), "k", largest); err != nil {
			l.T.Errorf("the largest command: %v", err)
		}
		if answer, err := log.Read(l.T.Context(), "k", []byte("k")); string(answer) != "61" || err != nil {
			l.T.Errorf("got %q, %v, want 61", answer, err)
		}
	})
}

// TestOneKnocks: of many callers that a dead node leaves at once, one learns that it is dead, and tells the others.
func TestOneKnocks(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		var dials atomic.Int64
		here := l.Net.Host("10.0.1.1")
		c, err := client.New([]string{lab.IP(1) + ":8080"},
			client.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
				if strings.HasPrefix(addr, lab.IP(2)+":") {
					dials.Add(1)
				}
				return here.DialContext(ctx, addr)
			}))
		if err != nil {
			l.T.Fatal(err)
		}
		defer c.Close()
		out := from(c)
		if err := out.ready(l.T.Context()); err != nil {
			l.T.Fatal(err)
		}
		to := door{l.Running()[2].Kit.GetMyNodeID(), protocol}
		if _, err := out.stream(l.T.Context(), to); err != nil {
			l.T.Fatal(err)
		}
		l.Crash(2)
		time.Sleep(10 * time.Millisecond) // its connections have ended
		dials.Store(0)
		const callers = 100
		var all sync.WaitGroup
		began := time.Now()
		for range callers {
			all.Go(func() {
				if _, err := out.stream(l.T.Context(), to); err == nil || time.Since(began) >= refreshEvery {
					l.T.Errorf("a caller of a dead node has %v after %v", err, time.Since(began))
				}
			})
		}
		all.Wait()
		if n := dials.Load(); n < 1 || n > 5 { // the client itself may look for its map there
			l.T.Errorf("%d callers have dialled a dead node %d times", callers, n)
		}
	})
}

// TestOutsideMistakes: what cannot work is an error that says so, at once.
func TestOutsideMistakes(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[[]byte]]) {
		c := outsider(l)
		ctx := l.T.Context()
		if _, err := Dial[func()](c, "table", Options{}); err == nil ||
			!strings.Contains(err.Error(), "means nothing") {
			l.T.Errorf("a table of functions: %v", err)
		}
		none, err := Dial[int](c, "tabel", Options{})
		if err != nil {
			l.T.Fatal(err)
		}
		if _, err := none.Get(ctx, "k"); !errors.Is(err, ErrNoTable) || !strings.Contains(err.Error(), "tabel") {
			l.T.Errorf("a table that nobody declares: %v, want ErrNoTable", err)
		}
		table, err := Dial[[]byte](c, "table", Options{})
		if err != nil {
			l.T.Fatal(err)
		}
		for _, size := range []int{3 << 20, 3 << 19} { // more than a message, and more than a change
			if err := table.Set(ctx, "k", make([]byte, size)); err == nil ||
				!strings.Contains(err.Error(), "several keys") {
				l.T.Errorf("a value of %d bytes: %v", size, err)
			}
		}
		now := time.Now()
		if err := errors.Join(table.Set(ctx, "k", []byte("x"), ID("id", now)),
			l.Running()[2].App.Set(ctx, "k", []byte("x"), ID("id", now))); err != nil {
			l.T.Error(err)
		}
		if err := table.Set(ctx, "k", []byte("y"), ID("id", now)); !errors.Is(err, ErrReused) {
			l.T.Errorf("another change: %v, want ErrReused", err)
		}
		c.Close()
		if _, err := table.Get(ctx, "k"); !errors.Is(err, ErrUnavailable) || !errors.Is(err, client.ErrClosed) {
			l.T.Errorf("after Close: %v", err)
		}
		if late, err := Dial[[]byte](c, "table", Options{}); err != nil {
			l.T.Error(err)
		} else if _, err := late.Get(ctx, "k"); !errors.Is(err, client.ErrClosed) {
			l.T.Errorf("a table that was declared after Close: %v", err)
		}
	})
}

// TestFreshModule: a program in a module of its own gets the package by go get, and changes
// what the nodes have.
func TestFreshModule(t *testing.T) {
	t.Parallel()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	type session struct {
		User  string
		Seen  time.Time
		Calls int
	}
	sessions := New[session](ck, "sessions", Options{Expire: time.Hour})
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	if err := sessions.Set(ctx, "4f1c", session{User: "ann", Calls: 1}); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, name := range []string{"go.sum", "replica/testdata/outside/main.go"} {
		// the sums, so that nobody is asked for them
		b, err := os.ReadFile(filepath.Join("..", filepath.FromSlash(name)))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(name)), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	const module = "github.com/skshohagmiah/clusterkit"
	var said []byte
	for _, args := range [][]string{
		{"mod", "init", "example.com/outside"},
		{"mod", "edit", "-require=" + module + "@v0.0.0", "-replace=" + module + "=" + root},
		{"get", "."},
		{"run", ".", ck.Snapshot().Nodes[0].IP},
	} {
		c := exec.CommandContext(ctx, "go", args...) //#nosec G204 -- see above
		// go.sum has the sums of all that is built
		c.Dir, c.Env = dir, append(os.Environ(), "GOSUMDB=off", "CGO_ENABLED=0")
		if said, err = c.CombinedOutput(); err != nil {
			t.Fatalf("go %v: %v\n%s", args, err, said)
		}
	}
	if s, err := sessions.Get(ctx, "4f1c"); string(said) != "ann 2 <nil>\n" || s.Calls != 2 || err != nil {
		t.Errorf("the program says %q, and the table has %+v, %v", said, s, err)
	}
}

// TestOutsideHearsPastSilence: nodes that fall silent do not tell a client that they were replaced.
// Whichever they are, it finds out: at once for one, within a few seconds for two.
func TestOutsideHearsPastSilence(t *testing.T) {
	virtual(t, 5, Options{}, func(l *lab.Lab[*Table[int]]) {
		for _, silent := range [][]int{{1}, {1, 2}} {
			time.Sleep(10 * time.Second) // all vote, and lead their share
			var writers sync.WaitGroup
			for range 12 {
				writers.Go(func() {
					c := outsider(l)
					defer c.Close()
					table, err := Dial[int](c, "table", Options{})
					within := map[int]time.Duration{1: 900 * time.Millisecond, 2: 4 * time.Second}[len(silent)]
					for i := 0; i < 60 && err == nil; i++ {
						ctx, cancel := context.WithTimeout(l.T.Context(), within)
						err = table.Set(ctx, strconv.Itoa(i%20), 1)
						cancel()
						time.Sleep(30 * time.Millisecond)
					}
					if err != nil {
						l.T.Errorf("with nodes %v silent: %v", silent, err)
					}
				})
			}
			time.Sleep(time.Second)
			for _, i := range silent {
				l.Net.Isolate(lab.IP(i))
			}
			writers.Wait()
			l.Net.Heal()
			l.Healthy()
		}
	})
}
