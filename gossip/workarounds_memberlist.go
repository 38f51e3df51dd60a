package gossip

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// This file holds workarounds for hashicorp/memberlist, as of v0.6.0. Each one names the upstream code
// and the change that would make it unnecessary.

// These limits restrict the gossip port to the traffic that the members of a large cluster send.
//
// Upstream: the limits in net.go are constants. Remove these when Config exposes them.
const (
	// maxStreams limits the number of inbound streams, and determines their shared memory budget. Each
	// member opens one short-lived stream every ten seconds.
	maxStreams = 1024
	// maxStreamBytes limits one stream. The state of 1,000 nodes is smaller than 1 MiB.
	maxStreamBytes = 2 << 20
	// maxPacket limits one packet. memberlist sends slightly more than 1,400 bytes at most.
	maxPacket = 4 << 10
)

var errStreamRefused = errors.New("gossip: the stream exceeds the size limit, or has a padded message")

// limitStreams limits the number of incoming streams and the memory that they hold together.
func limitStreams(l net.Listener, labelBytes int, logger *slog.Logger) net.Listener {
	return netutil.WrapListener(connlimit.NewListener(l, "GossipAddr", maxStreams, logger), func(c net.Conn) net.Conn {
		return &limitedConn{Conn: c, labelBytes: labelBytes}
	})
}

// limitedConn is a stream, which carries one message in each direction. An inbound one counts against the shared limit.
type limitedConn struct {
	net.Conn
	labelBytes int // the size of the label before the message; a response has none
	received   int
}

// Read returns errStreamRefused if the message is padded, or once the stream exceeds maxStreamBytes.
func (c *limitedConn) Read(p []byte) (int, error) {
	const typeAndLengthBytes = 5
	n, err := c.Conn.Read(p)
	connlimit.Of(c.Conn).Charge(n)
	messageStart := c.labelBytes + typeAndLengthBytes - c.received
	if c.received += n; c.received > maxStreamBytes || isPadded(p[:n], messageStart) {
		return 0, errStreamRefused
	}
	return n, err
}

// isPadded reports whether an encrypted message starts at b[start], and has encryption version 0, which pads. No node
// sends that version. The key does not authenticate it, and memberlist would trust the padding of any message.
//
// Upstream: decryptPayload in security.go. Remove this when it verifies the padding.
func isPadded(b []byte, start int) bool { return start >= 0 && start < len(b) && b[start] == 0 }

// debugLogger logs memberlist's messages at debug level. The member table reports the events that
// matter.
//
// Upstream: Config.Logger in config.go has no levels. Remove this when Config takes a leveled logger.
func debugLogger(l *slog.Logger) *log.Logger {
	return slog.NewLogLogger(l.With("component", "memberlist").Handler(), slog.LevelDebug)
}

// oneLine reformats an error as a single log line.
//
// Upstream: Join in memberlist.go returns a multi-line error. Remove this when it returns one line.
func oneLine(err error) error { return errors.New(strings.Join(strings.Fields(err.Error()), " ")) }

// resolveTimeout limits the DNS lookup of a join address.
const resolveTimeout = 2 * time.Second

// resolve converts host:port to a list of IP:port addresses, with a lookup that ctx can cancel.
//
// Upstream: resolveAddr in memberlist.go. Remove this when Join takes a context.
func (g *Gossip) resolve(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) != nil || g.config.Resolve == nil {
		return []string{addr}, err
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	ips, err := g.config.Resolve(ctx, host)
	resolved := make([]string, len(ips))
	for i, ip := range ips {
		resolved[i] = net.JoinHostPort(ip.String(), port)
	}
	return resolved, err
}

// leaveUnlessClosed announces that this node leaves. It is safe to call at any time.
//
// Upstream: Leave in memberlist.go. Remove this when it offers the same guarantee.
func (g *Gossip) leaveUnlessClosed() error {
	g.closeMu <- struct{}{}
	defer func() { <-g.closeMu }()
	if g.delegate.closed.Load() {
		return nil
	}
	return g.list.Leave(leaveTimeout)
}
