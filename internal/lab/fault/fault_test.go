package fault

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

type sleepers struct {
	cluster.Deployment
	nodes []*cluster.Node
}

func (s sleepers) Nodes() []*cluster.Node { return s.nodes }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startSleepers(t *testing.T) sleepers {
	t.Helper()
	var s sleepers
	for number := 1; number <= 2; number++ {
		n, err := cluster.NewNode(cluster.Spec{Dir: t.TempDir()}, number)
		must(t, err)
		t.Cleanup(n.Close)
		n.Args = []string{"sleep", "60"}
		must(t, n.Start())
		must(t, os.Mkdir(n.DataPath(), 0o700))
		s.nodes = append(s.nodes, n)
	}
	return s
}

func TestWipe_DeletesDataAndHealsOnce(t *testing.T) {
	d := startSleepers(t)
	n := d.nodes[0]
	must(t, os.WriteFile(n.DataPath("file"), nil, 0o600))
	heal, err := Wipe.Inject(t.Context(), d, n)
	must(t, err)
	if _, err := os.Stat(n.DataPath("file")); err == nil || n.Running() {
		t.Error("the node or its data survived")
	}
	must(t, heal(t.Context()))
	must(t, n.Stop())
	must(t, heal(t.Context()))
	if n.Running() {
		t.Error("healing ran twice")
	}
}

func TestInject_HealsAfterPartialFailure(t *testing.T) {
	d := startSleepers(t)
	failure := errors.New("failure")
	f := Fault{Apply: func(ctx context.Context, target Target) (Heal, error) {
		if target.Node == d.nodes[1] {
			return nil, failure
		}
		return Kill.Apply(ctx, target)
	}}
	if _, err := f.Inject(t.Context(), d, d.nodes...); !errors.Is(err, failure) || !d.nodes[0].Running() {
		t.Errorf("got %v; first node running: %v", err, d.nodes[0].Running())
	}
}

func TestRepeat_InjectsFaultInShortPeriod(t *testing.T) {
	injected := 0
	counter := Fault{Apply: func(context.Context, Target) (Heal, error) {
		injected++
		return nil, nil
	}}
	must(t, Repeat(t.Context(), startSleepers(t), []Fault{counter}, rand.New(rand.NewPCG(1, 1)), time.Hour, 0))
	if injected != 1 {
		t.Errorf("got %d faults, want 1", injected)
	}
}

func TestInject_RejectsUnsuitableDeployment(t *testing.T) {
	d := startSleepers(t)
	for _, f := range []Fault{Partition, Drain, Join} {
		if _, err := f.Inject(t.Context(), d, d.nodes[0]); err == nil {
			t.Errorf("%s was injected", f.Name)
		}
	}
}

func TestStall_AlternatesUntilHealed(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux shows the state of a process in /proc")
	}
	d := startSleepers(t)
	n := d.nodes[0]
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	waitState := func(state string) {
		t.Helper()
		must(t, cluster.Poll(ctx, "state "+state, func() error {
			statuses, err := n.ThreadFiles("status")
			if err == nil && !strings.Contains(statuses[0], "State:\t"+state) {
				return errors.New("the process is in another state")
			}
			return err
		}))
	}
	heal, err := Stall(50*time.Millisecond, 100*time.Millisecond).Inject(ctx, d, n)
	must(t, err)
	for _, state := range []string{"T", "S", "T"} {
		waitState(state)
	}
	must(t, heal(ctx))
	waitState("S")
}
