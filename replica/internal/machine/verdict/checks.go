package verdict

import "cmp"

// Standing says whether a state may serve under its present binary.
type Standing string

// The standings. A new binary makes a state Pending, and its first comparison leads to one of the others.
const (
	// Trusted is the usual case.
	Trusted Standing = ""
	// Pending waits for its first comparison, and serves nothing.
	Pending Standing = "pending"
	// Uncompared serves, because there was nothing to compare it with. It becomes Trusted when its trial ends.
	Uncompared Standing = "uncompared"
	// Baseline is Uncompared for a build that has changed the ChecksumVersion. Its rollback changes that again, so any
	// later build of the same version is no rollback, and must agree with this state.
	Baseline Standing = "baseline"
	// Contradicted is known to be the wrong one of two states, and serves nothing.
	Contradicted Standing = "contradicted"
)

// Serves reports whether a replica with this standing may answer calls, and has a vote in comparisons.
func (s Standing) Serves() bool { return s == Trusted || s.IsOnTrial() }

// IsOnTrial reports whether a state serves although it was not compared with that of the build before.
func (s Standing) IsOnTrial() bool { return s == Uncompared || s == Baseline }

// Checks is what comparisons have shown about a state. It travels with every copy of the state.
type Checks struct {
	Standing Standing `json:"standing,omitempty"`
	// Build identifies the last binary that has run the state, and PreviousBuild the one before. 0 is none.
	Build         uint64 `json:"build,omitempty"`
	PreviousBuild uint64 `json:"previous_build,omitempty"`
	// Rollout orders the binaries of a partition, which their hashes cannot do. If three replicas have 4, 5 and 5,
	// a rollout has yet to reach the first.
	Rollout int `json:"rollout,omitempty"`
	// IsRollback means that Build is the last binary but one, or follows a binary that could not serve.
	IsRollback bool `json:"is_rollback,omitempty"`
	// IsRefused means that Build has failed on another node, so only a running replica can end Pending.
	IsRefused bool `json:"is_refused,omitempty"`
	// WasContradicted means that the last verdict before Build was Contradicted.
	WasContradicted bool `json:"was_contradicted,omitempty"`
	// ServedChecksumVersion is the ChecksumVersion of the last build that has served from the state, or 0.
	ServedChecksumVersion int `json:"served_checksum_version,omitempty"`

	// DoubtedAt is a command after which the states have to be compared, or 0.
	DoubtedAt uint64 `json:"doubted_at,omitempty"`
	// ChecksumDiffers describes the difference that the last comparison has found, or is empty. NeedsRepair describes
	// one that no comparison can end.
	ChecksumDiffers string `json:"checksum_differs,omitempty"`
	NeedsRepair     string `json:"needs_repair,omitempty"`
	// RepairedAt is the last command that any replica had applied at the last repair. Results up to it may differ.
	RepairedAt uint64 `json:"repaired_at,omitempty"`
}

// Under returns the checks that the state has when a binary runs it.
func (c Checks) Under(build uint64) Checks {
	if build == c.Build {
		return c
	}
	c.IsRefused = false
	c.WasContradicted = c.Standing == Contradicted || c.MayBeSpoiled()
	c.IsRollback = !c.Standing.Serves() || (build == c.PreviousBuild && !c.IsRollback)
	c.Standing, c.Build, c.PreviousBuild, c.Rollout = Pending, build, c.Build, c.Rollout+1
	return c
}

// MayBeSpoiled reports whether a pending state may have the changes of a faulty build.
func (c Checks) MayBeSpoiled() bool { return c.Standing == Pending && c.WasContradicted }

// Replacing is Under for a copy that replaces a state with the checks own. The replica keeps its place in the rollout.
func (c Checks) Replacing(own Checks) Checks {
	if c.Build != own.Build {
		c = c.Under(own.Build)
		c.PreviousBuild, c.Rollout, c.IsRollback = own.PreviousBuild, own.Rollout, own.IsRollback
	}
	return c
}

// IsOlderThan reports whether c's binary has reached the partition before that of other.
func (c Checks) IsOlderThan(other Checks) bool {
	return c.Build != other.Build && c.Rollout < other.Rollout
}

// SharesRollout reports whether neither binary is older. They may still differ, as on two kinds of CPU.
func (c Checks) SharesRollout(other Checks) bool {
	return !c.IsOlderThan(other) && !other.IsOlderThan(c)
}

// Difference returns why health reports the state, or "".
func (c Checks) Difference() string { return cmp.Or(c.ChecksumDiffers, c.NeedsRepair) }

// Differs reports whether there is a Difference.
func (c Checks) Differs() bool { return c.Difference() != "" }

// IsSuspect reports whether a save might replace a good state by a wrong one.
func (c Checks) IsSuspect() bool { return c.Standing != Trusted || c.Differs() }

// Accept ends a trial.
func (c *Checks) Accept() {
	if c.Standing.IsOnTrial() {
		c.Standing = Trusted
	}
}
