package fsm

// SetFollowLoad sets Topology.PrimariesFollowLoad. Only the planner proposes it: with its first move because of load,
// and when the cluster has become idle or the setting has been turned off.
type SetFollowLoad struct {
	Follow bool
}

func (c SetFollowLoad) apply(d *draft) Outcome {
	switch {
	case !d.next.Bootstrapped():
		return conflict(reasonNotBootstrapped)
	case d.next.PrimariesFollowLoad == c.Follow:
		return unchanged("the primaries are already balanced that way")
	}
	d.next.PrimariesFollowLoad = c.Follow
	return changed()
}
