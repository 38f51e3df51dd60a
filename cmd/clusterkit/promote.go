package main

// promote is the command for partitions whose complete copies will not return.
type promote struct {
	api
	Node       string   `arg:"" help:"The node whose copies are to count."`
	Partitions []string `arg:"" optional:"" placeholder:"PARTITION" help:"Only these, such as partition-3. Default: all offline ones that it has a copy of."`
}

// Help implements kong.HelpProvider.
func (*promote) Help() string {
	return `"clusterkit status" shows which nodes offline partitions wait for. Start these with their data if you can: then nothing is lost. What only they knew is lost for good by this command, and they copy from the promoted node when they return.`
}

// Run implements the command.
func (c *promote) Run(e *env) error {
	var done struct {
		Version uint64 `json:"version"`
	}
	if err := c.post(e.ctx, "partitions/promote", map[string]any{"node": c.Node, "partitions": c.Partitions},
		&done); err != nil {
		return err
	}
	say(e.out, "Done, with version %d: clusterkit status shows what still waits.\n", done.Version)
	return nil
}
