package main

import (
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// machineCmd groups the operations on a state machine.
type machineCmd struct {
	Upgrade machineUpgradeCmd `cmd:"" help:"Raise the version of a state machine, once all nodes support it."`
	Skip    machineSkipCmd    `cmd:"" help:"Skip the one command at which a state machine has stopped."`
	Repair  machineRepairCmd  `cmd:"" help:"Replace the replicas of a state machine by the state on one node."`
}

// machineFlags are the flags and the first argument of each machineCmd.
type machineFlags struct {
	operationFlags
	Name string `arg:"" help:"Name of the state machine."`
}

type machineUpgradeCmd struct {
	machineFlags
	Target int `arg:"" name:"version" help:"New version, as the build declares it with WithVersion."`
}

// Help implements kong.HelpProvider.
func (*machineUpgradeCmd) Help() string {
	return "Older builds then refuse the state, so make a backup first. Each partition serves no calls until its " +
		`primary has run Migrate. The command does not wait for that, and "clusterkit table describe" shows it. ` +
		"To undo an upgrade, stop all nodes, start the old build, and restore the backup with --overwrite. " +
		"That loses the commands since the backup."
}

// Run raises the version.
func (c *machineUpgradeCmd) Run(e *env) error {
	return c.runOperation(e, tablePath(c.Name)+"/alter", tableapi.AlterRequest{Version: &c.Target})
}

type machineSkipCmd struct {
	machineFlags
	Partition  string `arg:"" help:"Partition ID, such as partition-3."`
	Index      uint64 `arg:"" help:"Index of the command, as \"clusterkit status\" shows it."`
	AcceptLoss bool   `help:"Skip the command even if a caller may have been told that it succeeded."`
}

// Help implements kong.HelpProvider.
func (*machineSkipCmd) Help() string {
	return "A build that can apply the command loses nothing, so try that first. After a skip, all replicas continue " +
		"with the next command. The cluster refuses the skip if a running replica has applied the command. " +
		"If the command hangs, restart the partition's nodes afterwards."
}

// Run skips the command.
func (c *machineSkipCmd) Run(e *env) error {
	body := tableapi.MachineOperation{Partition: c.Partition, Index: c.Index, AcceptLoss: c.AcceptLoss}
	if err := c.runOperation(e, tablePath(c.Name)+"/skip", body); err != nil || c.wantsJSON() {
		return err
	}
	safePrintf(e.stdout, "Skipped command %d of state machine %q in %s.\n"+
		"Stop its caller from sending it again. The nodes that stopped at the command have logged its key.\n"+
		"If the machine stops at another command, \"clusterkit status\" shows that one.\n",
		c.Index, c.Name, c.Partition)
	return nil
}

type machineRepairCmd struct {
	machineFlags
	Partition string `arg:"" optional:"" help:"Partition ID. Default: those of the node whose replicas differ."`
	From      string `required:"" placeholder:"NODE" help:"ID of the node whose state is right."`
}

// Help implements kong.HelpProvider.
func (*machineRepairCmd) Help() string {
	return "Fix the cause first. All other replicas copy a snapshot from the node, and set their own states aside. " +
		"Calls continue. If the command times out, the repair continues too. Repeat it for nodes that were down. " +
		"Do not delete a directory instead, because a replay can produce yet another state."
}

// Run repairs the replicas.
func (c *machineRepairCmd) Run(e *env) error {
	body := tableapi.MachineOperation{Partition: c.Partition, From: c.From}
	return c.runOperation(e, tablePath(c.Name)+"/repair", body)
}
