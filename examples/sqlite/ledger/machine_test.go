package ledger

import (
	"math"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

// The commands reach every statement and every rejection, so that the history shows what a new driver changes.
func TestLedger_IsAStateMachine(t *testing.T) {
	machinetest.Check(t, Open, []statemachine.Command[Change]{
		{Key: "acme", Value: Change{ID: "sale", Amount: 100}},
		{Key: "bank", Value: Change{ID: "sale", Amount: 5}},
		{Key: "acme", Value: Change{ID: "rent", Amount: -130}},
		{Key: "acme", Value: Change{ID: "rent", Amount: -30}},
		{Key: "acme", Value: Change{ID: "sale", Amount: 7}},
		{Key: "acme", Value: Change{ID: "huge", Amount: math.MaxInt64}},
		{Key: "acme", Value: Change{ID: "sale", Delete: true}},
		{Key: "bank", Value: Change{ID: "sale", Delete: true}},
		{Key: "bank", Value: Change{ID: "sale", Delete: true}},
		{Key: "acme", Value: Change{ID: "fee", Amount: -1, Parent: "rent"}},

		{Key: "acme", Value: Change{ID: "fee", Amount: -1, Parent: "rent"}, Version: 2},
		{Key: "bank", Value: Change{ID: "tip", Amount: 1, Parent: "sale"}},
		{Key: "bank", Value: Change{ID: "sale", Amount: 9}},
		{Key: "bank", Value: Change{ID: "tip", Amount: 1, Parent: "sale"}},
		{Key: "acme", Value: Change{ID: "rent", Delete: true}},
		{Key: "acme", Value: Change{ID: "fee", Delete: true}},
		{Key: "acme", Value: Change{ID: "rent", Delete: true}},
	}, machinetest.WithHistory("testdata/history"))
}
