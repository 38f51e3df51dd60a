package main

import (
	"fmt"
	"io"
	"net/url"
	"text/tabwriter"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/topology"
)

// keyCmd shows the partition and the nodes that own a key.
type keyCmd struct {
	apiClient
	outputFlags
	Key   string `arg:"" help:"Key to look up."`
	Table string `help:"Table of the key. In a table, a hash tag selects the partition." placeholder:"NAME"`
}

// keyJSON holds the fields of GET /partitions/key that the command prints.
type keyJSON struct {
	Key       string `json:"key"`
	Table     string `json:"table,omitempty"`
	HashTag   string `json:"hash_tag,omitempty"`
	Partition struct {
		ID    string `json:"id"`
		State string `json:"state"`
	} `json:"partition"`
	Epoch    uint64             `json:"epoch"`
	Primary  *api.NodeDocument  `json:"primary"`
	Replicas []api.NodeDocument `json:"replicas"`
	// TablePartition is set if the key has a hash tag, but the request names no table.
	TablePartition string `json:"table_partition,omitempty"`
}

// Run looks up the key and prints its location.
func (c *keyCmd) Run(e *env) error {
	query := url.Values{"key": {c.Key}}
	if c.Table != "" {
		query.Set("table", c.Table)
	}
	var k keyJSON
	if err := c.get(e.ctx, "partitions/key", query, &k); err != nil {
		return err
	}
	if k.Partition.ID == "" {
		return c.unexpectedJSON("partitions/key")
	}
	// The lookup keeps the last known states, because clients route by them. The list does not.
	var list partitionList
	if err := c.get(e.ctx, "partitions", pageFlags{Limit: 1}.query(), &list); err != nil {
		return err
	}
	if list.lacksQuorum() {
		safePrintf(e.stderr, noQuorumWarning)
		k.markUnknown()
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, k)
	}
	printKey(e.stdout, k)
	return nil
}

// markUnknown withdraws the states of the partition and its nodes, and keeps the placement.
func (k *keyJSON) markUnknown() {
	k.Partition.State = string(topology.StateUnknown)
	if k.Primary != nil {
		k.Primary.Status = topology.NodeUnknown.String()
	}
	for i := range k.Replicas {
		k.Replicas[i].Status, k.Replicas[i].Failed = topology.NodeUnknown.String(), false
	}
}

func printKey(out io.Writer, k keyJSON) {
	w := tabwriter.NewWriter(out, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "key\t%q\n", k.Key)
	if k.Table != "" {
		safePrintf(w, "table\t%s\n", k.Table)
	}
	if k.Table != "" && k.HashTag != "" {
		safePrintf(w, "hash tag\t%q\n", k.HashTag)
	}
	safePrintf(w, "partition\t%s (%s, epoch %d)\n", k.Partition.ID, k.Partition.State, k.Epoch)
	primary := "none"
	if k.Primary != nil {
		primary = formatNode(*k.Primary)
	}
	safePrintf(w, "primary\t%s\n", primary)
	for i, r := range k.Replicas {
		name := ""
		if i == 0 {
			name = "replicas"
		}
		safePrintf(w, "%s\t%s\n", name, formatNode(r))
	}
	_ = w.Flush() // there is nowhere to report a failed write
	if k.TablePartition != "" {
		safePrintf(out, "\nThis lookup hashed the whole key. A table hashes only the hash tag %q,\n"+
			"and stores the key in %s. Add --table NAME to see the nodes of that partition.\n",
			k.HashTag, k.TablePartition)
	}
}

// formatNode returns a node's ID and address, followed by its status unless it is active.
func formatNode(n api.NodeDocument) string {
	if n.Status != topology.NodeActive.String() {
		return fmt.Sprintf("%s %s (%s)", n.ID, n.IP, n.Status)
	}
	return n.ID + " " + n.IP
}
