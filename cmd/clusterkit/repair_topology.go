package main

import (
	"errors"

	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// repairTopologyCmd replaces the topology of a stopped node with that of another node.
type repairTopologyCmd struct {
	DataDir string `required:"" type:"path" placeholder:"DIR" help:"Data directory of the stopped node."`
	From    string `required:"" type:"path" placeholder:"COPY" help:"Directory with a copy of the Raft files of a node whose topology is right."`
}

// Help implements kong.HelpProvider.
func (*repairTopologyCmd) Help() string {
	return `Use this command if "clusterkit status" reports that the nodes have different topologies. Suppose that node-3 is wrong, and that node-1 is right. Stop node-3, run this on its host as its user, and start it again:

    mkdir copy
    scp -r node-1:/var/lib/app/{identity.json,raft.db,snapshots} copy
    clusterkit repair-topology --data-dir /var/lib/app --from copy

node-1 may keep running, and need not be the leader. The command verifies the copy, and asks for a new one if that
fails. Use the clusterkit of the release that the nodes run.

It first saves the Raft log, the snapshots and the node identity in DIR/recover-backup-<UTC time>, and then replaces the snapshots. The node keeps its tables, its store, its vote and its later Raft entries. If the command is interrupted, run it again.`
}

// Run replaces the snapshots in the data directory.
func (c *repairTopologyCmd) Run(e *env) (err error) {
	store, err := recovery.OpenStopped(c.DataDir, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	backup, err := store.AdoptTopology(c.From, e.now())
	if err != nil {
		return err
	}
	if backup == "" {
		safePrintf(e.stdout, "Nothing needs a change, because the node rebuilds its whole topology from the log.\n")
	} else {
		safePrintf(e.stdout, "Done. The previous state is saved in %s\n", backup)
	}
	safePrintf(e.stdout, "Start %s now.\n", store.State().NodeID)
	return nil
}
