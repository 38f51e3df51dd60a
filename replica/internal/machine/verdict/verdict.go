// Package verdict decides what the checksums of a partition's replicas say about each of them. It has no I/O or clock.
//
// Suppose that three replicas have computed these sums after the same command:
//
//	builds         sums    verdict
//	old old new    7 7 9   the third is contradicted
//	old new new    7 9 9   both new ones are: a rollout must not outvote the build that it replaces
//	one build      7 7 9   the third is contradicted
//	one build      7 8 9   all differ, and all keep serving, because nothing shows which is right
//
// It does not matter which replica is the primary. A replica that may not serve gets a verdict, but has no vote.
package verdict

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// Replica is one side of a comparison.
type Replica struct {
	Node string
	statedir.Checks
	// Sum can be compared only with those of the same ChecksumVersion.
	ChecksumVersion int
	Sum             uint64
}

// CanVouchFor reports whether an agreement with r would show that other's binary is sound.
func (r Replica) CanVouchFor(other Replica) bool {
	// Two replicas that have got a faulty build together agree too, so an uncompared one must have had its build first.
	cameFirst := r.IsOlderThan(other.Checks) || (other.IsRollback && !r.IsRollback && r.SharesRollout(other.Checks))
	return r.Node != other.Node && r.ChecksumVersion == other.ChecksumVersion && r.ChecksumDiffers == "" &&
		(r.Standing == statedir.Trusted || (r.Standing == statedir.Uncompared && cameFirst))
}

// Verdict is the result of a comparison for one replica.
type Verdict struct {
	// Standing, Rollout and Difference are the new values for the replica's checks.
	Standing   statedir.Standing `json:",omitempty"`
	Rollout    int               `json:",omitempty"`
	Difference string            `json:",omitempty"`
	// Right is a node whose state is known to be right, or "".
	Right string `json:",omitempty"`
}

// Decide returns the verdict on own. all has the replicas with a sum, including own, in a fixed order. Decide returns
// false if none of them can say anything about own.
func Decide(own Replica, all []Replica) (Verdict, bool) {
	all = filter(all, func(r Replica) bool { return r.ChecksumVersion == own.ChecksumVersion })
	voters := filter(all, func(r Replica) bool { return r.Standing.Serves() })
	vouchers := filter(voters, func(r Replica) bool { return r.CanVouchFor(own) })
	if len(vouchers) == 0 && (!own.Standing.Serves() || len(voters) < 2) {
		return Verdict{}, false
	}
	if own.Standing == statedir.Pending {
		own.Rollout = rolloutAmong(own, all)
	}
	right, isDecided := findRight(voters)
	v := Verdict{Standing: own.Standing, Rollout: own.Rollout, Right: right.Node}
	agrees := func(r Replica) bool { return r.Sum == own.Sum }
	// A build that misapplies a rare command would otherwise pass on each node that has not met that command yet.
	failed := filter(all, func(r Replica) bool {
		return r.Sum != right.Sum && r.SharesRollout(own.Checks) && right.IsOlderThan(r.Checks) && !own.IsRollback
	})
	switch {
	case isDecided && !agrees(right):
		v.Standing, v.Difference = statedir.Contradicted, differenceFrom(right)
	case isDecided && !own.Standing.Serves() && len(failed) > 0:
		v.Standing = statedir.Contradicted
		v.Difference = "the checksum of its build on " + failed[0].Node + " is not that of " + right.Node
	case slices.ContainsFunc(vouchers, agrees):
		v.Standing = statedir.Trusted
	case !own.Standing.Serves():
		v.Standing, v.Difference = statedir.Contradicted, differenceFrom(vouchers[0])
	}
	if !isDecided {
		v.Difference = differenceFrom(filter(voters, func(r Replica) bool { return !agrees(r) })[0])
	}
	return v, true
}

// OnUnreadable is Decide for a replica whose own files or build have kept it from computing a sum. That may pass, so
// it keeps its standing.
func OnUnreadable(own Replica, others []Replica, difference string) (Verdict, bool) {
	right, _ := findRight(filter(others, func(r Replica) bool {
		return r.Standing.Serves() && !r.Differs() && r.ChecksumVersion == own.ChecksumVersion
	}))
	v := Verdict{Standing: own.Standing, Rollout: own.Rollout, Difference: difference, Right: right.Node}
	return v, slices.ContainsFunc(others, func(r Replica) bool { return r.Standing.Serves() })
}

// findRight returns one of the voters whose sum is right, or false if the sums do not show that. All voters must have
// the same ChecksumVersion.
func findRight(voters []Replica) (Replica, bool) {
	oldest := filter(voters, func(r Replica) bool {
		return !slices.ContainsFunc(voters, func(other Replica) bool { return other.IsOlderThan(r.Checks) })
	})
	for _, candidate := range oldest {
		agrees := func(r Replica) bool { return r.Sum == candidate.Sum }
		// A difference from before the rollout is not the fault of the new build.
		speaksForItsBuild := len(filter(oldest, agrees)) == len(oldest) && candidate.ChecksumDiffers == ""
		if speaksForItsBuild || 2*len(filter(voters, agrees)) > len(voters) {
			return candidate, true
		}
	}
	return Replica{}, false
}

// rolloutAmong corrects the count of a replica that has missed a rollout, or has had canaries that the others have not.
func rolloutAmong(own Replica, all []Replica) int {
	rollout := own.Rollout
	for _, other := range all {
		switch {
		case other.Standing == statedir.Pending:
		case other.Build == own.Build:
			return other.Rollout
		case !own.IsRollback:
			rollout = max(rollout, other.Rollout)
		}
	}
	return rollout
}

func differenceFrom(other Replica) string {
	return "its checksum is not that of " + other.Node + " after the same commands"
}

func filter(replicas []Replica, keep func(Replica) bool) []Replica {
	return slices.DeleteFunc(slices.Clone(replicas), func(r Replica) bool { return !keep(r) })
}
