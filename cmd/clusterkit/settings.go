package main

import (
	"context"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// settings shows the cluster's settings, after it has changed those that are given.
type settings struct {
	api
	format
	waiting
	HealAfter     time.Duration `placeholder:"60s" help:"How long a node may be away before its replicas are given to others; -1s: for ever."`
	CopyTimeout   time.Duration `placeholder:"2h" help:"How long the copy of one partition may take before it goes elsewhere."`
	NodeCopies    int           `placeholder:"2" help:"Copies that a node may receive, and serve, at a time."`
	ClusterCopies int           `placeholder:"10" help:"Percentage of the partitions that may be copying at a time."`
	MaxVoters     int           `placeholder:"5" help:"Most nodes that vote in Raft; odd."`

	ReplicationFactor int `placeholder:"3" help:"How many replicas each partition should have: copies are made, or let go."`
}

// Run implements the command.
func (c *settings) Run(e *env) error {
	change := topology.Settings{
		HealAfter: c.HealAfter, CopyTimeout: c.CopyTimeout, NodeCopies: c.NodeCopies, ClusterCopies: c.ClusterCopies,
		MaxVoters:         c.MaxVoters,
		ReplicationFactor: c.ReplicationFactor,
	}
	if change != (topology.Settings{}) {
		var done struct{}
		if err := c.post(e.ctx, "settings", change.Document(), &done); err != nil {
			return err
		}
	}
	if err := c.await(e, c.unmoved); err != nil {
		return err
	}
	if c.ReplicationFactor != 0 {
		var is struct {
			Conflicts []string `json:"conflicts"`
		}
		if err := c.get(e.ctx, "rebalance", nil, &is); err != nil {
			return err
		}
		for _, cannot := range is.Conflicts {
			say(e.err, "%s\n", cannot)
		}
	}
	var now topology.SettingsDocument
	if err := c.get(e.ctx, "settings", nil, &now); err != nil {
		return err
	}
	if c.json() {
		return printJSON(e.out, now)
	}
	in := now.Settings()
	w := tabwriter.NewWriter(e.out, 0, 0, 2, ' ', 0)
	say(w, "heal-after\t%v\ncopy-timeout\t%v\nnode-copies\t%d\ncluster-copies\t%d "+
		"%%\nmax-voters\t%d\nreplication-factor\t%d\n",
		in.HealAfter, in.CopyTimeout, in.NodeCopies, in.ClusterCopies, in.MaxVoters, in.ReplicationFactor)
	return w.Flush()
}

// unmoved says how many moves the planner has left, those under way included. What it
// would begin is asked for first: a move that begins between the two questions counts.
func (c *settings) unmoved(ctx context.Context) (string, error) {
	var next plannedJSON
	if err := c.post(ctx, "rebalance/plan", struct{}{}, &next); err != nil {
		return "", err
	}
	var now struct {
		Pause *struct{}     `json:"pause"`
		Moves []plannedMove `json:"moves"`
	}
	err := c.get(ctx, "rebalance", nil, &now)
	left := len(next.Moves) + len(now.Moves)
	switch {
	case err != nil || left == 0:
		return "", err
	case now.Pause != nil:
		return fmt.Sprintf("%d moves are left, and paused: clusterkit resume", left), nil
	}
	return fmt.Sprintf("%d moves are left, %d of them under way", left, len(now.Moves)), nil
}
