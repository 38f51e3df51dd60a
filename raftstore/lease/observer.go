package lease

import "time"

// Observer learns when this node hears from other nodes, and when it stops hearing from them. It cannot influence the
// protocol. The methods identify nodes by UUID. They are called concurrently and with locks held, so they must not
// block or call Leases.
type Observer interface {
	// PingReceived reports a ping from the current leader.
	PingReceived(leader string)
	// PingsStopped is called periodically while this node receives no pings.
	PingsStopped()
	// Elected reports that this node starts the rounds of a new term.
	Elected()
	// LeaseRequested reports, on the leader, a request from a node whose lease has not ended.
	LeaseRequested(uuid string)
	// LeaseEnded reports, on the leader, that the lease of a node has ended.
	LeaseEnded(uuid string)
	// LeaseRenewed reports a new lease of this node, which began age ago and lasts for remaining.
	LeaseRenewed(age, remaining time.Duration)
	// LeaseReleased reports that this node has dropped its lease, and requests no other.
	LeaseReleased()
}

// observePing reports a ping of the given term. A ping does not name its sender, so Raft must confirm that the term
// is current before and after it names the leader.
func (l *Leases) observePing(term uint64) {
	if l.config.Consensus.Term() != term {
		return
	}
	if leader, _ := l.config.Consensus.Leader(); leader != "" && l.config.Consensus.Term() == term {
		l.mu.Lock()
		l.lastPinger = leader
		l.mu.Unlock()
		l.config.Observer.PingReceived(leader)
	}
}
