package sim

// Isolate partitions a node from all other nodes, in both directions.
func (w *World) Isolate(i int) {
	w.tracef("isolate %s", NodeID(i))
	w.Net.Isolate(nodeIP(i))
}

// Cut blocks traffic from one node to another, in that direction only.
func (w *World) Cut(from, to int) {
	w.tracef("cut %s to %s", NodeID(from), NodeID(to))
	w.Net.Cut(nodeIP(from), nodeIP(to))
}

// SetPacketLoss makes the network drop the given fraction of all packets.
func (w *World) SetPacketLoss(fraction float64) {
	w.tracef("drop %.3f of the packets", fraction)
	w.Net.SetLoss(fraction)
}

// Heal removes all network faults.
func (w *World) Heal() {
	w.tracef("heal the network")
	w.Net.Heal()
}
