package statemachine_test

import (
	"fmt"
	"maps"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// prunedLedger is a Ledger whose partitions can split.
type prunedLedger struct{ *Ledger }

func (l prunedLedger) Prune(keep func(key string) bool) error {
	maps.DeleteFunc(l.Balances, func(key string, _ int) bool { return !keep(key) })
	return nil
}

// Node 1 only forwards and calls the machine. Node 2 only forwards and does not declare it, which is no obstacle to
// a split.
func TestForwardOnly_ProposesCommandsAndAllowsASplit(t *testing.T) {
	type ledgers = *statemachine.Set[prunedLedger, Deposit, Receipt]
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) ledgers {
			if node.GetMyNodeID() == "node-2" {
				replica.New[int](node, "other", replica.Options{})
				return nil
			}
			return statemachine.New(node, "ledger", func(dir string) (prunedLedger, error) {
				ledger, err := openLedger(dir)
				return prunedLedger{ledger}, err
			})
		}, func(i int, o *clusterkit.Options) { o.ForwardOnly = i > 0 })
		deposit := func(wantBalance int) {
			t.Helper()
			for k := range 10 {
				receipt, err := c.App(1).Propose(t.Context(), fmt.Sprint(k), Deposit{Amount: 1})
				if err != nil || receipt.Balance != wantBalance {
					t.Fatalf("key %d: got %+v, %v, want the balance %d", k, receipt, err, wantBalance)
				}
			}
		}
		deposit(1)
		if err := c.Node(0).Admin().SplitPartitions(t.Context(), 12); err != nil {
			t.Fatal(err)
		}
		deposit(2)
		if problems := machineProblems(c.Node(2).Health()); len(problems) > 0 {
			t.Errorf("got the problems %v, want none", problems)
		}
	})
}
