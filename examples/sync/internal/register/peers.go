package register

import (
	"context"
	"net"

	"github.com/skshohagmiah/clusterkit/examples/sync/internal/wire"
)

// protocolOf is what a member speaks on ClusterKit's streams. It names the store, so that a
// node which has lost its disk does not answer in the place of the member that it was.
func protocolOf(store string) string { return "register/" + store }

// Peers is a Transport over a stream to each member.
type Peers struct{ *wire.Pool[Member] }

// NewPeers returns a Transport that opens its streams by dial. Close it.
func NewPeers(dial func(ctx context.Context, node, protocol string) (net.Conn, error)) Peers {
	return Peers{wire.NewPool(func(ctx context.Context, to Member) (net.Conn, error) {
		return dial(ctx, to.Node, protocolOf(to.Store))
	})}
}

// Ask implements Transport.
func (p Peers) Ask(to Member, kind byte, body []byte, answers chan<- Answer) {
	p.Pool.Ask(to, kind, body, func(kind byte, body []byte, err error) {
		answers <- Answer{From: to, Kind: kind, Body: body, Err: err}
	})
}

// AskConfig asks a member for the newest Config of a partition that it knows.
func AskConfig(ctx context.Context, t Transport, m Member, partition int) (Config, bool) {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	a, err := askOne(ctx, t, m, kindConfig, head(partition, 0, 0))
	if err != nil || a.Kind != answerOK {
		return Config{}, false
	}
	c, err := DecodeConfig(a.Body)
	return c, err == nil
}
