package gossip

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

// What this package does because hashicorp/memberlist does not, each with its upstream reference
// and what would make it superfluous. No release makes any of it so yet, as of v0.7.0.

// What strangers may send before memberlist finds that they hold no key is bounded here.
//
// Upstream: the limits in net.go are constants. It may go when Config has them.
const (
	// maxStreams bounds incoming streams, of which members open one every ten
	// seconds, for a moment; and what they have brought, as if each were silent.
	maxStreams = 1024
	// maxStreamBytes bounds one stream: the state of 1,000 nodes is below 1 MiB.
	maxStreamBytes = 2 << 20
	// maxPacket bounds a packet: memberlist sends 1,400 bytes and a little.
	maxPacket = 4 << 10
)

var errTooMuch = errors.New("gossip: the stream exceeds the size limit")

func newRoom(logger *slog.Logger) *strangers.Room {
	return strangers.New("GossipAddr", maxStreams, logger)
}

// limitedConn is an incoming stream, of which everything is kept until it ends.
type limitedConn struct {
	*strangers.Conn
	brought int
}

func limit(c net.Conn) *limitedConn { return &limitedConn{Conn: strangers.Of(c)} }

// Read fails when the stream brings too much.
func (v *limitedConn) Read(p []byte) (int, error) {
	n, err := v.Conn.Read(p)
	if v.brought += n; v.brought > maxStreamBytes {
		return 0, errTooMuch
	}
	return n, err
}

// quiet has memberlist log for debugging alone: it has a line for each packet that a
// stranger sends, and what matters is in the table.
//
// Upstream: ingestPacket in net.go logs each as an error. It may go when that is bounded.
func quiet(l *slog.Logger) *log.Logger {
	return slog.NewLogLogger(l.With("component", "memberlist").Handler(), slog.LevelDebug)
}

// oneLine makes an error fit for a line of the log.
//
// Upstream: Join in memberlist.go returns a multierror of several lines. It may go when that has one.
func oneLine(err error) error { return errors.New(strings.Join(strings.Fields(err.Error()), " ")) }

// locateWithin bounds the look-up of an address to join at.
const locateWithin = 2 * time.Second

// locate makes host:port the addresses at which the host is: memberlist itself
// would wait for DNS.
//
// Upstream: resolveAddr in memberlist.go. It may go when Join takes a context.
func (g *Gossip) locate(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) != nil || g.c.Resolve == nil {
		return []string{addr}, err
	}
	ctx, cancel := context.WithTimeout(ctx, locateWithin)
	defer cancel()
	ips, err := g.c.Resolve(ctx, host)
	at := make([]string, len(ips))
	for i, ip := range ips {
		at[i] = net.JoinHostPort(ip.String(), port)
	}
	return at, err
}

// leaveUnlessClosed tells memberlist that this node leaves.
//
// Upstream: Leave in memberlist.go panics after Shutdown. It may go when that returns an error.
func (g *Gossip) leaveUnlessClosed() error {
	g.life <- struct{}{}
	defer func() { <-g.life }()
	if g.delegate.closed.Load() {
		return nil
	}
	return g.list.Leave(leaveTimeout)
}
