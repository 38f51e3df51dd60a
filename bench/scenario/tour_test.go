package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

const tourKeys = 300

// startTour starts an example as real processes. They have the longest lease, because a false failover on a busy
// machine would be a second failure.
func startTour(t *testing.T, s cluster.System, nodes int) *tour {
	t.Helper()
	env := &command.Env{Report: report.New(t.Name()), Logf: t.Logf}
	spec := cluster.Spec{Dir: t.TempDir(), Nodes: nodes, Partitions: 16, Env: system.LeaseEnv(1500 * time.Millisecond)}
	d, err := env.Start(t.Context(), s, spec)
	must(t, err)
	t.Cleanup(func() {
		d.Close()
		for _, n := range d.Nodes() {
			if t.Failed() {
				t.Logf("%s logged:\n%s", n.ID, n.Output())
			}
		}
	})
	client, err := d.NewClient(t.Context())
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return &tour{Trial: &command.Trial{Env: env, Deployment: d, System: s, Cluster: cluster.Of(d), Client: client}}
}

// The victims are all three nodes that first held the data, so it survives only if the hook copies it.
func TestTour_ExamplesKeepTheirPromises(t *testing.T) {
	t.Parallel()
	for _, s := range []cluster.System{system.Sync, system.Async, system.ServerSide} {
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			tour := startTour(t, s, 3)
			must(t, tour.run(t.Context(), tourKeys, tour.Nodes()))
		})
	}
}

func TestTour_PrimaryOnlyTableLosesOnlyRecentWritesAndSaysSo(t *testing.T) {
	t.Parallel()
	tour := startTour(t, system.TableServer, 3)
	must(t, tour.Client.Set(t.Context(), "first", "waits for the table"))
	must(t, tour.Cluster.Post(t.Context(), "/tables/kv/alter", map[string]bool{"primary_only": true}))
	tour.System.Asynchronous = true
	must(t, tour.run(t.Context(), tourKeys, tour.Nodes()[1:2]))

	// On a busy machine, the tour's victim may have been too slow to be a primary.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	primary, err := tour.Cluster.Primary(ctx, "first")
	must(t, err)
	must(t, primary.Kill())
	hasWarned := func(n *cluster.Node) bool { return strings.Contains(n.Output(), "may have lost the last writes") }
	must(t, cluster.Poll(ctx, "the report of a possible loss", func() error {
		if !slices.ContainsFunc(tour.Nodes(), hasWarned) {
			return errors.New("no node has logged one")
		}
		return nil
	}))
}

// forgetsDeletes acknowledges deletes without sending them.
type forgetsDeletes struct{ cluster.Client }

func (forgetsDeletes) Delete(context.Context, string) error { return nil }

func TestTour_CatchesALossWithoutAKill(t *testing.T) {
	t.Parallel()
	tour := startTour(t, system.Async, 3)
	tour.Client = forgetsDeletes{tour.Client}
	if err := tour.run(t.Context(), tourKeys, nil); !strings.Contains(fmt.Sprint(err), `want ""`) {
		t.Errorf("got %v, want a deleted key that still exists", err)
	}
}

// A kill rarely hits the moment at which only one node has a write, so this test makes that moment last.
func TestSync_AcknowledgesOnlyWhatTwoNodesHave(t *testing.T) {
	t.Parallel()
	tour := startTour(t, system.Sync, 3)
	must(t, tour.Settle(t.Context()))
	for name, write := range map[string]func(context.Context) error{
		"write":  func(ctx context.Context) error { return tour.Client.Set(ctx, "key", "value") },
		"delete": func(ctx context.Context) error { return tour.Client.Delete(ctx, "key") },
	} {
		for _, alone := range tour.Nodes() {
			must(t, write(t.Context()))
			resume, err := tour.Inject(t.Context(), fault.Pause, tour.Cluster.Running(alone)...)
			must(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			if write(ctx) == nil {
				t.Errorf("a %s was acknowledged while only %s was running", name, alone.ID)
			}
			cancel()
			must(t, resume(t.Context()))
		}
	}
}
