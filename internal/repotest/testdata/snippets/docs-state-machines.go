// This file declares the names that the snippets of docs/state-machines.md use without introducing them.
package snippets

import (
	"context"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

type DistributedKV struct {
	statemachine.Machine[Change, bool]
	Store map[string]string
}

type Change struct {
	Value  []byte
	Delete bool
}

type Deposit struct{ Amount int }

type Receipt struct{ Refused bool }

type Ledger struct {
	Balances map[string]int
	Last     uint64
}

var (
	t          *testing.T
	ck         *clusterkit.ClusterKit
	l          *Ledger
	command    statemachine.Command[Deposit]
	fee        int
	stores     *statemachine.Set[*DistributedKV, Change, bool]
	openKV     func(string) (*DistributedKV, error)
	openLedger func(string) (statemachine.Machine[Deposit, Receipt], error)
)
