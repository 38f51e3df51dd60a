package host

import "time"

// Gauges sends how this node's copies are, under the host's name: for /metrics.
func (h *Host) Gauges(send func(name, help, store string, value float64)) {
	lag, since, out := uint64(0), time.Duration(0), 0
	for _, p := range h.all() {
		p.mu.Lock()
		if p.out != nil || p.unsaved != nil {
			out++
		} else if p.log != nil && p.log.Leads() != 0 && p.first != 0 {
			lag, since = max(lag, p.log.Last().Index-p.log.Commit()), max(since, time.Since(p.since))
		}
		p.mu.Unlock()
	}
	send("replica_lag_changes", "Changes that an in-sync replica lacks, of the partition led here where those "+
		"are most.", h.c.Name, float64(lag))
	send("replica_lag_seconds", "Seconds for which the oldest change has waited that an in-sync replica lacks.",
		h.c.Name, since.Seconds())
	send("replica_partitions_out", "Partitions whose copy on this node is not used: "+
		"it is damaged, or a change ends the process.", h.c.Name, float64(out))
}
