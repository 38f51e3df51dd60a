package fsm

import "time"

// DefaultLeaseDuration is the lease duration for which the timeouts of a failover are chosen.
const DefaultLeaseDuration = 400 * time.Millisecond

// ScaleToLease shortens a timeout that suits DefaultLeaseDuration in proportion to a shorter lease. For example, a
// timeout of 1 s becomes 50 ms with a lease of 20 ms. A longer lease leaves the timeout as it is, and so does an
// unknown one, which is 0. The timeout must not exceed 20 s.
//
// It applies to every wait for a sign of life, and to the retries in between. The lease is the current one, so these
// waits grow back when the nodes respond slowly. A retry passes the duration of the silence if that is longer than the
// lease, so the attempts slow down during a long outage.
//
// It does not apply to a wait for a disk, a starting process or a timer of TCP, because those are no faster with a
// short lease. Nor does it apply to the wait for a lease to expire, on which safety depends.
func ScaleToLease(timeout, lease time.Duration) time.Duration {
	if lease <= 0 || lease >= DefaultLeaseDuration {
		return timeout
	}
	return timeout * lease / DefaultLeaseDuration
}
