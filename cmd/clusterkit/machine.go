package main

import "github.com/skshohagmiah/clusterkit/internal/httpjson"

// machineCmd groups the operations on a state machine.
type machineCmd struct {
	Skip machineSkipCmd `cmd:"" help:"Skip the one command at which a state machine has stopped."`
}

// machineFlags are the flags and the first argument of each machineCmd.
type machineFlags struct {
	operationFlags
	Name string `arg:"" help:"Name of the state machine."`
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
	body := httpjson.MachineOperation{Partition: c.Partition, Index: c.Index, AcceptLoss: c.AcceptLoss}
	return c.runOperation(e, tablePath(c.Name)+"/skip", body)
}
