package lease

import "time"

// keptRequests is the number of recent requests whose send time the holder remembers. A grant arrives
// within a round or two, or never.
const keptRequests = 16

// Lease is the right to act as a primary during an interval on the holder's clock.
type Lease struct {
	// From and Until bound the half-open interval [From, Until).
	From, Until time.Duration
	// RenewedAt is when the holder sent the latest request that was granted. It is later than From if that grant was
	// too short to extend the lease.
	RenewedAt time.Duration
	// Registration is the registration for which the lease was granted. See Node.Registration.
	Registration uint64
}

// holder tracks a node's lease requests and its current lease. It does no I/O and reads no clock. All
// times are on the holder's clock. The zero value has no lease.
type holder struct {
	lastRequest uint64
	sent        [keptRequests]sentRequest
	lease       Lease
	released    bool
}

type sentRequest struct {
	request uint64
	at      time.Duration
}

// Request returns the number of a new request. The caller must read now before it sends the request.
// After Release it returns 0, which means no request.
func (h *holder) Request(now time.Duration) uint64 {
	if h.released {
		return 0
	}
	h.lastRequest++
	h.sent[h.lastRequest%keptRequests] = sentRequest{h.lastRequest, now}
	return h.lastRequest
}

// HandleGrant applies a grant of duration d and returns the current lease. It ignores a grant for an
// unknown request. It also ignores a grant whose registration differs from applied, the registration in
// this node's topology. A grant never shortens a lease of the same registration.
func (h *holder) HandleGrant(request, registration, applied uint64, d time.Duration) Lease {
	s := h.sent[request%keptRequests]
	if h.released || request == 0 || s.request != request || registration != applied || applied == 0 {
		return h.lease
	}
	renewedAt := max(h.lease.RenewedAt, s.at)
	l := Lease{From: s.at, Until: s.at + d, Registration: registration}
	if l.Until > h.lease.Until || l.Registration != h.lease.Registration {
		h.lease = l
	}
	h.lease.RenewedAt = renewedAt
	return h.lease
}

// Release drops the lease permanently.
func (h *holder) Release() {
	h.released = true
	h.lease = Lease{}
}

// Holds reports whether the lease is valid for registration at time now.
func (l Lease) Holds(registration uint64, now time.Duration) bool {
	return registration == l.Registration && registration != 0 && now >= l.From && now < l.Until
}
