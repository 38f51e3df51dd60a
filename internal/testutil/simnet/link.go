package simnet

import "time"

// maxSizeDelay limits the effect of Link.PerKiB, so that a large write does not look like a cut.
const maxSizeDelay = 250 * time.Millisecond

// Link is the faults of the streams from one host to another. The zero value has none. Packets are not affected.
type Link struct {
	// Each write arrives later by Delay, by a random duration of at most Jitter, and by PerKiB for each 1,024 bytes, up
	// to 250 ms. Streams do not wait for each other, so a small write overtakes a large one on another stream.
	Delay, Jitter, PerKiB time.Duration
	// Rejects is like [Network.Reject], for only the streams that the first host dials.
	Rejects bool
}

// SetLink replaces the faults of one direction between two hosts, until Heal.
func (n *Network) SetLink(from, to string, link Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links[[2]string{from, to}] = link
}

// Streams returns the number of streams that one host has dialed to another, and not closed.
func (n *Network) Streams(from, to string) (open int) {
	host := n.Host(from)
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range host.conns {
		if c.out.fromDialer && c.out.to == to {
			open++
		}
	}
	return open
}

func (n *Network) linkDelay(from, to string, bytes int) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	link, ok := n.links[[2]string{from, to}]
	if !ok {
		return 0
	}
	jitter := time.Duration(n.rng.Int64N(int64(link.Jitter) + 1))
	return link.Delay + jitter + min(link.PerKiB*time.Duration(bytes)/1024, maxSizeDelay)
}
