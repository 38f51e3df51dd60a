package main

import (
	"context"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// settingsCmd changes the settings given as flags, and then prints all settings.
type settingsCmd struct {
	apiClient
	outputFlags
	waitFlags
	HealAfter     time.Duration `placeholder:"60s" help:"How long a node may be down before its replicas are reassigned. If unset, 60s, or 2s after a failure of a node with volatile data or only OnPartitionChange. -1s disables reassignment."`
	CopyTimeout   time.Duration `placeholder:"2h" help:"How long copying one partition may take before another node is chosen."`
	NodeCopies    int           `placeholder:"2" help:"Number of partition copies that a node may receive, and may serve, concurrently."`
	ClusterCopies int           `placeholder:"100" help:"Percentage of partitions that may be copied concurrently."`
	MaxVoters     int           `placeholder:"5" help:"Maximum number of Raft voters. Must be odd."`
	BalanceBy     string        `placeholder:"load" help:"What to even out when primary roles move: load or count."`

	ReplicationFactor int `placeholder:"3" help:"Number of replicas per partition, including the primary. The cluster adds or removes replicas to match."`
	MinInSyncReplicas int `placeholder:"2" help:"Number of in-sync replicas that a partition needs to accept writes. -1 restores the default."`
}

// Run applies the changes and, with --wait, waits for the resulting moves.
func (c *settingsCmd) Run(e *env) error {
	change := topology.Settings{
		HealAfter: c.HealAfter, CopyTimeout: c.CopyTimeout, NodeCopies: c.NodeCopies, ClusterCopies: c.ClusterCopies,
		MaxVoters:         c.MaxVoters,
		ReplicationFactor: c.ReplicationFactor,
		MinInSyncReplicas: c.MinInSyncReplicas,
		BalanceBy:         topology.BalanceBy(c.BalanceBy),
	}
	if change != (topology.Settings{}) {
		var ignored struct{}
		if err := c.post(e.ctx, "settings", api.NewSettingsDocument(change), &ignored); err != nil {
			return err
		}
	}
	if err := c.waitUntilDone(e, c.moveProgress); err != nil {
		return err
	}
	if c.ReplicationFactor != 0 {
		var rebalance struct {
			Conflicts []string `json:"conflicts"`
		}
		if err := c.get(e.ctx, "rebalance", nil, &rebalance); err != nil {
			return err
		}
		for _, conflict := range rebalance.Conflicts {
			safePrintf(e.stderr, "%s\n", conflict)
		}
	}
	var doc api.SettingsDocument
	if err := c.get(e.ctx, "settings", nil, &doc); err != nil {
		return err
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, doc)
	}
	settings := doc.Settings()
	w := tabwriter.NewWriter(e.stdout, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "heal-after\t%s\n", backup.DescribeHealAfter(settings))
	safePrintf(w, "copy-timeout\t%v\n", settings.CopyTimeout)
	safePrintf(w, "node-copies\t%d\n", settings.NodeCopies)
	safePrintf(w, "cluster-copies\t%d %%\n", settings.ClusterCopies)
	safePrintf(w, "max-voters\t%d\n", settings.MaxVoters)
	safePrintf(w, "replication-factor\t%d\n", settings.ReplicationFactor)
	safePrintf(w, "min-in-sync-replicas\t%d\n", settings.MinInSyncReplicas)
	safePrintf(w, "balance-by\t%s\n", settings.BalanceBy)
	return w.Flush()
}

// moveProgress reports how many moves are planned or in progress. It fetches the planned moves
// first, so that it does not miss a move that starts between the two requests.
func (c *settingsCmd) moveProgress(ctx context.Context) (string, error) {
	var planned planJSON
	if err := c.post(ctx, "rebalance/plan", struct{}{}, &planned); err != nil {
		return "", err
	}
	var current struct {
		Pause *struct{}              `json:"pause"`
		Moves []httpjson.PlannedMove `json:"moves"`
	}
	err := c.get(ctx, "rebalance", nil, &current)
	remaining := len(planned.Moves) + len(current.Moves)
	switch {
	case err != nil || remaining == 0:
		return "", err
	case current.Pause != nil:
		return fmt.Sprintf("%d moves remain, but rebalancing is paused: run \"clusterkit resume\"", remaining), nil
	}
	return fmt.Sprintf("%d moves remain, %d of them in progress", remaining, len(current.Moves)), nil
}
