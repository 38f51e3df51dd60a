// Package quick makes calls of the system that never block without telling Go's
// scheduler, which would prepare for them to block, and wake its monitor thread after
// every pause. With many small messages that is a third of all work, and of a node that
// has nothing to do as well.
//
// What it does not know, another system, a network in memory, packets of IPv6, it leaves
// as it is; and everything under the race detector, which learns from Go's own calls that
// what was written before a message was sent is there for whoever has read it.
package quick

import (
	"net"

	"github.com/skshohagmiah/clusterkit/internal/layers"
)

// Listener returns a listener whose connections are as those of Conn.
func Listener(l net.Listener) net.Listener { return layers.Listener(l, Conn) }
