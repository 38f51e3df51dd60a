package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/topology"
)

// maxParallelNodes limits how many nodes debug asks at a time, and so how many topologies it holds in memory.
const maxParallelNodes = 16

// debugCmd writes an archive for a bug report. It asks each node directly, so it needs no quorum.
type debugCmd struct {
	apiClient
	File    string                `arg:"" optional:"" help:"File to create, or - for standard output. Default: clusterkit-debug-TIME.tar.gz."`
	Nodes   []adminclient.Address `type:"list" placeholder:"HOST:PORT" help:"Addresses of further nodes. They get the token, like --addr."`
	Timeout time.Duration         `default:"10s" help:"How long to wait for each node."`
}

// Help implements kong.HelpProvider.
func (*debugCmd) Help() string {
	return `Collects the status, topology, failovers, metrics, options and goroutines of each reachable node. It needs an operator's rights on the node at --addr, and no quorum. It succeeds even if other nodes fail, and summary.json in the archive lists what is missing.

The archive has no tokens, keys, values, custom data or errors of your program. It does have addresses,
file paths, and the names of nodes, tables, routes, jobs and functions.

The command finds the other nodes in the topology. It sends them the token only if --addr is in the topology too,
because behind a tunnel or a proxy their addresses may belong to other servers. For the same reason, it sends none to a
member that is down. List such nodes in --nodes if you trust their addresses. Also list them if the node at --addr has
restarted without a quorum. Do not use a load balancer, whose responses come from different nodes. In a cluster without
a token, run the command on each machine, because other nodes withhold their options and goroutines.

To rule out an optimization as the cause of a fault on Linux, start a node with CLUSTERKIT_RAW_TCP=off or
CLUSTERKIT_GROUP_COMMIT=off. Neither changes a guarantee or a format.

Example:

    clusterkit debug --addr 10.0.0.1:8080 --ca ca.pem --token-file token`
}

// Validate is called by kong, and makes its error a usage error.
func (c *debugCmd) Validate() error {
	if c.Timeout <= 0 {
		return fmt.Errorf("--timeout is %v: use a positive time, such as 10s", c.Timeout)
	}
	return nil
}

// Run writes the archive, and leaves no file if it fails.
func (c *debugCmd) Run(e *env) error {
	if c.File == "-" {
		if isTerminal(e.stdout) {
			return errors.New("standard output is a terminal: redirect it, or name a file")
		}
		return c.writeArchive(e, e.stdout)
	}
	path := cmp.Or(c.File, debugName(e.now())+".tar.gz")
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //#nosec G304 -- the user names the file
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists: delete it, or name another file", path)
	}
	if err != nil {
		return fmt.Errorf("%w: name another file, or - for standard output", err)
	}
	err = fsutil.RestrictToOwner(path) // Windows ignores the mode.
	if err == nil {
		err = c.writeArchive(e, file)
	}
	if err := errors.Join(err, file.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	safePrintf(e.stdout, "Wrote %s.\n", path)
	return nil
}

// writeArchive asks the node at --addr, then those of --nodes, and then the remaining members.
func (c *debugCmd) writeArchive(e *env, out io.Writer) error {
	first := &debugNode{client: c.apiClient}
	first.collect(e.ctx, c.Timeout)
	if err := cmp.Or(first.missing[allFiles], first.missing[optionsFile]); err != nil {
		return err // Only an operator gets the options.
	}
	archive := newDebugArchive(out, e.now())
	archive.addNode(0, first)
	nodes := c.collectAll(e.ctx, archive, []*debugNode{first}, c.namedNodes())
	guide := slices.IndexFunc(nodes, func(n *debugNode) bool { return len(n.cluster.Nodes) > 0 })
	if guide >= 0 {
		nodes = c.collectAll(e.ctx, archive, nodes, otherMembers(nodes[guide], nodes))
	}
	if err := e.ctx.Err(); err != nil {
		return fmt.Errorf("the archive is unfinished: %w", err)
	}
	if err := archive.finish(nodes, guide >= 0); err != nil {
		return fmt.Errorf("write the archive: %w", err)
	}
	for _, n := range nodes {
		n.printOutcome(e.stderr)
	}
	if guide < 0 {
		safePrintf(e.stderr, "No node has named the members of the cluster: list any others in --nodes.\n")
	}
	return nil
}

// collectAll adds the next nodes to the archive, and returns them appended to done.
func (c *debugCmd) collectAll(ctx context.Context, archive *debugArchive, done, next []*debugNode) []*debugNode {
	var running sync.WaitGroup
	slots := make(chan struct{}, maxParallelNodes)
	for i, n := range next {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			n.collect(ctx, c.Timeout)
			archive.addNode(len(done)+i, n)
		})
	}
	running.Wait()
	return append(done, next...)
}

// namedNodes returns the nodes of --nodes, without repetitions and without --addr.
func (c *debugCmd) namedNodes() (nodes []*debugNode) {
	key := func(a adminclient.Address) string { return adminclient.CanonicalHost(a.Base.Host) + a.Base.Path }
	seen := map[string]bool{key(c.Addr): true}
	for _, addr := range c.Nodes {
		if !seen[key(addr)] {
			seen[key(addr)] = true
			n := &debugNode{client: c.apiClient}
			n.client.Addr = addr
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// otherMembers returns the members in the topology of guide that have not been asked. They get the token only where
// a batch would send it too, and only while they are active: any process can take the port of a dead member,
// and claim its ID.
func otherMembers(guide *debugNode, asked []*debugNode) (nodes []*debugNode) {
	isDirect := slices.ContainsFunc(guide.cluster.Nodes, guide.client.Addr.IsAdvertisedBy)
	for _, member := range guide.cluster.Nodes {
		if slices.ContainsFunc(asked, func(n *debugNode) bool { return n.is(member) }) {
			continue
		}
		n := &debugNode{id: member.ID, client: guide.client}
		n.clusterID = guide.cluster.ID
		n.client.Addr.Base = &url.URL{Scheme: guide.client.Addr.Base.Scheme, Host: adminclient.CanonicalHost(member.IP)}
		if !isDirect {
			n.client.Addr.Base.Scheme, n.client.Addr.IsSchemeOmitted = "http", true // --ca decides, and not a proxy.
			n.withholdToken("--addr is not in the topology")
		} else if member.Status != topology.NodeActive.String() {
			n.withholdToken("its status is " + member.Status)
		}
		nodes = append(nodes, n)
	}
	return nodes
}

// is reports whether n is the member. A node that has not responded is known only by its address.
func (n *debugNode) is(member api.NodeDocument) bool {
	return n.id == member.ID || (n.id == "" && n.client.Addr.IsAdvertisedBy(member))
}

func (n *debugNode) withholdToken(reason string) {
	if n.client.Token != "" || n.client.TokenFile != "" {
		n.client, n.whyNoToken = n.client.withoutToken(), reason
	}
}

func (a apiClient) withoutToken() apiClient {
	a.Token, a.TokenFile = "", ""
	return a
}
