package statemachine_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

type checksumThroughPointer struct{ basicCounters }

func (*checksumThroughPointer) Checksum() (uint64, error) { return 1, nil }

type checksumWithoutError struct{ basicCounters }

func (checksumWithoutError) Checksum() uint64 { return 1 }

type checksummedMachine interface {
	statemachine.Machine[add, int64]
	statemachine.Checksummer
}

// startAs returns a function that starts a node whose machine has the type M.
func startAs[M statemachine.Machine[add, int64]](wrap func(*counters) M) func(*testing.T, statemachine.Option) error {
	return func(t *testing.T, option statemachine.Option) error {
		return clustertest.NewCluster(t, 0, func(node *clusterkit.ClusterKit) any {
			return statemachine.New(node, machineName, func(dir string) (M, error) {
				opened, err := new(faults).open("", dir)
				return wrap(opened), err
			}, option)
		}).Start(0)
	}
}

func TestNew_RequiresAChecksumUnlessTheProgramOptsOut(t *testing.T) {
	for name, test := range map[string]struct {
		start func(*testing.T, statemachine.Option) error
		// advice is a part of the error, or empty if the type is accepted.
		advice string
	}{
		"a method":             {start: startAs(func(c *counters) *counters { return c })},
		"an interface with it": {start: startAs(func(c *counters) checksummedMachine { return c })},
		"no method": {
			startAs(func(c *counters) basicCounters { return basicCounters{c} }),
			"add Checksum() (uint64, error), or pass statemachine.WithoutChecksum()",
		},
		"a pointer receiver": {
			startAs(func(c *counters) checksumThroughPointer { return checksumThroughPointer{basicCounters{c}} }),
			"return a pointer from open",
		},
		"another signature": {
			startAs(func(c *counters) checksumWithoutError { return checksumWithoutError{basicCounters{c}} }),
			"use Checksum() (uint64, error)",
		},
		"an interface that hides it": {
			startAs(func(c *counters) statemachine.Machine[add, int64] { return c }),
			"embed statemachine.Checksummer",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				switch err := test.start(t, statemachine.Option{}); {
				case test.advice == "":
					if err != nil {
						t.Error(err)
					}
				case !errors.Is(err, replica.ErrInvalid) || !strings.Contains(err.Error(), test.advice):
					t.Errorf("got %v, want ErrInvalid with %q", err, test.advice)
				}
				if err := test.start(t, statemachine.WithoutChecksum()); err != nil {
					t.Errorf("with the option: %v", err)
				}
			})
		})
	}
}

func TestWithoutChecksum_IgnoresTheMethod(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		type set = *statemachine.Set[pausingCounters, add, int64]
		c := clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) set {
			return statemachine.New(node, machineName, func(dir string) (pausingCounters, error) {
				opened, err := new(faults).open("", dir)
				return pausingCounters{opened, func() { t.Error("Checksum was called") }}, err
			}, statemachine.WithoutChecksum())
		})
		must(c.App(0).Propose(t.Context(), "alice", add{Amount: 1}))
		if err := c.Stop(1); err != nil {
			t.Fatal(err)
		}
		c.Restart(1)
		c.WaitHealthy()
		report := must(replica.Verify(t.Context(), c.Node(0), nil))
		if !slices.Equal(report.UncomparedMachines, []string{machineName}) {
			t.Errorf("got %+v, want that the machine was not compared", report)
		}
	})
}
