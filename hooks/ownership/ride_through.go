package ownership

import "context"

// AwaitLease waits until the node has a lease for the hold, which proves that no other node has become the owner.
// It returns the cause of the hold's context if that is canceled first. It does not block while the node has a lease.
//
// A hold outlasts the lease by Failover.RideThrough. A route calls AwaitLease before it sends anything to the client,
// so a client never gets a response that a former owner has produced after its successor has started.
func (h *Hold) AwaitLease() error {
	if h.hasLease() {
		return nil
	}
	if err := h.manager.WaitUntil(h.ctx, func() (bool, error) { return h.hasLease(), nil }); err != nil {
		<-h.ctx.Done() // A node that stops cancels all holds.
		return context.Cause(h.ctx)
	}
	return nil
}

func (h *Hold) hasLease() bool {
	v := h.manager.view.Load()
	return v.registration == h.registration && v.hasLease()
}
