package fault

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
)

// Network faults affect the links between the targets and their peers. Links among the targets
// stay healthy, and clients in this process still reach every node.
var (
	// Partition drops all packets in both directions.
	Partition = Links("partition", network.Link{Cut: true}, network.Link{Cut: true})
	// DropOutbound drops the packets that the targets send.
	DropOutbound = Links("drop-outbound", network.Link{Cut: true}, network.Link{})
	// DropInbound drops the packets that the targets would receive.
	DropInbound = Links("drop-inbound", network.Link{}, network.Link{Cut: true})
	// PacketLoss drops 20 % of the packets in both directions.
	PacketLoss = Links("packet-loss", network.Link{Loss: 0.2}, network.Link{Loss: 0.2})
	// Latency delays packets by 50 ms in both directions.
	Latency = Links("latency", network.Link{Delay: 50 * time.Millisecond}, network.Link{Delay: 50 * time.Millisecond})
)

// LoseHost drops all packets to and from the node, including those of clients, and then kills it. Its peers
// therefore see no closed connection. Healing reconnects the host and starts the node again.
// The deployment's network must come from network.NewBridged.
var LoseHost = Fault{Name: "lose-host", NeedsNetwork: true, Apply: func(_ context.Context, t Target) (Heal, error) {
	if err := t.Host.Disconnect(); err != nil {
		return nil, err
	}
	heal := func(ctx context.Context) error {
		if err := t.Host.Reconnect(); err != nil {
			return err
		}
		return t.startIfStopped(ctx)
	}
	return heal, t.Kill()
}}

// Links returns a fault that configures the links from the targets to their peers, and back.
func Links(name string, outbound, inbound network.Link) Fault {
	return Fault{Name: name, NeedsNetwork: true, Apply: func(_ context.Context, t Target) (Heal, error) {
		target := []*cluster.Node{t.Node}
		active := Active{SetLinks(target, t.Peers, outbound), SetLinks(t.Peers, target, inbound)}
		return active.Heal, nil
	}}
}

// SetLinks configures the link from each node of one group to each node of another. The groups may
// overlap, and all nodes must have hosts. Healing resets these links.
func SetLinks(from, to []*cluster.Node, link network.Link) Heal {
	set := func(link network.Link) {
		for _, sender := range from {
			for _, receiver := range to {
				sender.Host.Network().Set(sender.Host, receiver.Host, link)
			}
		}
	}
	set(link)
	return func(context.Context) error {
		set(network.Link{})
		return nil
	}
}
