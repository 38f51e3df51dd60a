package main

// promoteCmd forces an unclean promotion for partitions whose in-sync replicas are permanently lost.
type promoteCmd struct {
	apiClient
	Node       string   `arg:"" help:"ID of the node to promote."`
	Partitions []string `arg:"" optional:"" placeholder:"PARTITION" help:"Partitions to promote, such as partition-3. Default: all offline partitions that have a replica on the node."`
}

// Help implements kong.HelpProvider.
func (*promoteCmd) Help() string {
	return `"clusterkit status" shows which nodes the offline partitions are waiting for. If possible, restart ` +
		"those nodes with their data instead, which loses nothing. This command permanently discards the writes " +
		"that only those nodes have. If they return later, they copy their data from the promoted node."
}

// Run promotes the node's replicas.
func (c *promoteCmd) Run(e *env) error {
	var result operationResult
	request := map[string]any{"node": c.Node, "partitions": c.Partitions}
	if err := c.post(e.ctx, "partitions/promote", request, &result); err != nil {
		return err
	}
	safePrintf(e.stdout, "Done (topology version %d). Run \"clusterkit status\" to check for offline partitions.\n",
		result.Version)
	return nil
}
