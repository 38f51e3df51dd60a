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
	"maps"
	"slices"
)

// Answer is a replica's response to each step of a comparison or a repair.
type Answer struct {
	Node string
	// Index is the last command of the state that the step has used. Partitions and Version describe that state too.
	Index               uint64
	Partitions, Version int
	Sum                 uint64
	// ChecksumVersion is that of the build, or 0 if it has no Checksum method or has not answered. Only sums
	// of the same version can be compared.
	ChecksumVersion int `json:",omitempty"`
	Checks
	// HasStopped means that the replica does not apply its log, and HasCopied that this process has installed a
	// snapshot. HasSavedChecksum means that it can test its build alone, with the checksum of its last stop.
	HasStopped, HasCopied, HasSavedChecksum bool `json:",omitempty"`
	// IsBehind means that the others would have to wait until it has applied its log.
	IsBehind bool `json:",omitempty"`
	// Problem is why the step has failed. It may lie in the state, in the free space, or only in the moment.
	Problem                         string `json:",omitempty"`
	IsUnreadable, LacksRoom, IsBusy bool   `json:",omitempty"`
	// IsReplaced means that the snapshot of another replica has replaced an unreadable state.
	IsReplaced bool `json:",omitempty"`
}

// IsUnsupported reports whether the node's build has no Checksum method.
func (a Answer) IsUnsupported() bool { return a.Node != "" && a.ChecksumVersion == 0 }

// canVouchFor reports whether an agreement with a would show that other's binary is sound.
func (a Answer) canVouchFor(other Answer) bool {
	// Replicas that have got a faulty build together agree too. An uncompared state therefore counts only for a
	// replica that has nothing better of its own.
	lacksOwn := other.Standing == Contradicted || other.MayBeSpoiled() || other.HasCopied
	// The build of a baseline starts a trial on each node that it reaches. Any other build has to agree with it.
	startsSameTrial := a.Build == other.Build && other.changesChecksumVersion()
	isLaterBuild := a.Standing == Baseline && other.Standing != Trusted && !startsSameTrial
	return a.Node != other.Node && a.ChecksumVersion == other.ChecksumVersion && a.ChecksumDiffers == "" &&
		(a.Standing == Trusted || isLaterBuild || (a.Standing.IsOnTrial() && lacksOwn))
}

// changesChecksumVersion reports whether the state has last served under another ChecksumVersion.
func (a Answer) changesChecksumVersion() bool {
	return a.ServedChecksumVersion != 0 && a.ServedChecksumVersion != a.ChecksumVersion
}

// Verdict is the result of a comparison for one replica.
type Verdict struct {
	// Standing, Rollout and Difference are the new values for the replica's checks.
	Standing   Standing `json:",omitempty"`
	Rollout    int      `json:",omitempty"`
	Difference string   `json:",omitempty"`
	// Right is a node whose state is known to be right, or "".
	Right string `json:",omitempty"`
	// NeedsCopy means that a snapshot of that node should replace the state.
	NeedsCopy bool `json:",omitempty"`
}

// Decide returns a verdict for each node about which the answers say anything.
func Decide(answers map[string]Answer) map[string]Verdict {
	var sums []Answer
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if answers[node].Problem == "" {
			sums = append(sums, answers[node])
		}
	}
	verdicts := make(map[string]Verdict)
	for node, own := range answers {
		decide := onSum
		if own.Problem != "" {
			decide = onProblem
		}
		v, exists := decide(own, sums)
		// After a rollback, the difference is probably what the faulty build has left. The copy is pending again, and a
		// build that is still faulty gets no second one.
		isSpoiled := own.IsUnreadable || (own.Standing == Pending && own.IsRollback)
		v.NeedsCopy = isSpoiled && v.Difference != "" && v.Right != "" && (own.Standing.Serves() || !own.HasCopied)
		if exists {
			verdicts[node] = v
		}
	}
	return verdicts
}

// onSum returns the verdict on own. all has the replicas with a sum, including own, in a fixed order. onSum returns
// false if none of them can say anything about own.
func onSum(own Answer, all []Answer) (Verdict, bool) {
	all = filter(all, func(a Answer) bool { return a.ChecksumVersion == own.ChecksumVersion })
	voters := filter(all, func(a Answer) bool { return a.Standing.Serves() })
	vouchers := filter(voters, func(a Answer) bool { return a.canVouchFor(own) })
	if len(vouchers) == 0 && (!own.Standing.Serves() || len(voters) < 2) {
		return Verdict{}, false
	}
	if own.Standing == Pending {
		own.Rollout = rolloutAmong(own, all)
	}
	right, isDecided := findRight(voters)
	v := Verdict{Standing: own.Standing, Rollout: own.Rollout, Right: right.Node}
	agrees := func(a Answer) bool { return a.Sum == own.Sum }
	// A build that misapplies a rare command would otherwise pass on each node that has not met that command yet.
	// Its binaries may differ, but a copy or a rollback blurs which rollout a replica belongs to.
	isOrderKnown := !own.HasCopied && !right.IsRollback
	failed := filter(all, func(a Answer) bool {
		isSameBuild := a.Build == own.Build || (isOrderKnown && a.SharesRollout(own.Checks))
		return a.Sum != right.Sum && isSameBuild && right.IsOlderThan(a.Checks) && !own.IsRollback
	})
	switch {
	case isDecided && !agrees(right):
		v.Standing, v.Difference = Contradicted, differenceFrom(right)
	case isDecided && !own.Standing.Serves() && len(failed) > 0:
		v.Standing = Contradicted
		v.Difference = "the checksum of its build on " + failed[0].Node + " is not that of " + right.Node
	case slices.ContainsFunc(vouchers, agrees):
		v.Standing = filter(vouchers, agrees)[0].Standing
	case !own.Standing.Serves():
		v.Standing, v.Difference = Contradicted, differenceFrom(vouchers[0])
	}
	if !isDecided {
		v.Difference = differenceFrom(filter(voters, func(a Answer) bool { return !agrees(a) })[0])
	}
	return v, true
}

// onProblem is onSum for a replica whose own files or build have kept it from computing a sum. That may pass, so
// it is not contradicted.
func onProblem(own Answer, others []Answer) (Verdict, bool) {
	right, _ := findRight(filter(others, func(a Answer) bool {
		return a.Standing.Serves() && !a.Differs() && a.ChecksumVersion == own.ChecksumVersion
	}))
	v := Verdict{Standing: own.Standing, Rollout: own.Rollout, Right: right.Node}
	v.Difference = "its state cannot be read: " + own.Problem
	return v, own.IsUnreadable && slices.ContainsFunc(others, func(a Answer) bool { return a.Standing.Serves() })
}

// findRight returns one of the voters whose sum is right, or false if the sums do not show that. All voters must have
// the same ChecksumVersion.
func findRight(voters []Answer) (Answer, bool) {
	trusted := filter(voters, func(a Answer) bool { return a.Standing == Trusted })
	if len(trusted) == 0 {
		trusted = filter(voters, func(a Answer) bool { return a.Standing == Baseline })
	}
	oldest := filter(trusted, func(a Answer) bool {
		return !slices.ContainsFunc(trusted, func(other Answer) bool { return other.IsOlderThan(a.Checks) })
	})
	for _, candidate := range slices.Concat(oldest, voters) {
		differs := func(a Answer) bool { return a.Sum != candidate.Sum }
		// A difference from before the rollout is not the fault of the new build.
		isUnchanged := len(oldest) > 0 && !slices.ContainsFunc(oldest, differs) &&
			!slices.ContainsFunc(oldest, func(a Answer) bool { return a.ChecksumDiffers != "" })
		dissenters := filter(voters, differs)
		isBeyondVote := func(a Answer) bool { return !candidate.canOutvote(a, voters) }
		if isUnchanged || (2*len(dissenters) < len(voters) && !slices.ContainsFunc(dissenters, isBeyondVote)) {
			return candidate, true
		}
	}
	return Answer{}, false
}

// canOutvote reports whether a majority that includes a shows that other is wrong, and not just of another build.
func (a Answer) canOutvote(other Answer, voters []Answer) bool {
	switch {
	case a.Build == other.Build:
		return true
	case a.Standing == Uncompared:
		return false
	case !a.SharesRollout(other.Checks):
		return a.IsOlderThan(other.Checks)
	}
	// Two binaries in one rollout may be two canaries. The copies of one of them say nothing about the other.
	return len(filter(voters, func(v Answer) bool { return v.Build == a.Build })) == 1
}

// rolloutAmong corrects the count of a replica that has missed a rollout, or has had canaries that the others have not.
func rolloutAmong(own Answer, all []Answer) int {
	rollout := own.Rollout
	for _, other := range all {
		switch {
		case other.Standing == Pending:
		case other.Build == own.Build:
			return other.Rollout
		default:
			rollout = max(rollout, other.Rollout)
		}
	}
	return rollout
}

func differenceFrom(other Answer) string {
	return "its checksum is not that of " + other.Node + " after the same commands"
}

func filter(replicas []Answer, keep func(Answer) bool) []Answer {
	return slices.DeleteFunc(slices.Clone(replicas), func(a Answer) bool { return !keep(a) })
}
