package engines

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

// commands add and delete entries of several tenants, and are rejected for several reasons.
var commands = []statemachine.Command[ledger.Change]{
	{Key: "acme", Value: ledger.Change{ID: "sale", Amount: 100}},
	{Key: "bank", Value: ledger.Change{ID: "sale", Amount: 5}},
	{Key: "acme", Value: ledger.Change{ID: "rent", Amount: -130}},
	{Key: "acme", Value: ledger.Change{ID: "rent", Amount: -30}},
	{Key: "acme-2", Value: ledger.Change{ID: "gift", Amount: 1}},
	{Key: "acme", Value: ledger.Change{ID: "sale", Amount: 7}},
	{Key: "acme", Value: ledger.Change{ID: "sale", Delete: true}},
	{Key: "bank", Value: ledger.Change{ID: "sale", Delete: true}},
	{Key: "bank", Value: ledger.Change{ID: "sale", Delete: true}},
	{Key: "bank", Value: ledger.Change{ID: "sale", Amount: 9}},
}

func TestBadger_FollowsTheRulesOfAMachine(t *testing.T) { machinetest.Check(t, openBadger, commands) }
