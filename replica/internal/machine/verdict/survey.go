package verdict

import "cmp"

// Survey is what the other replicas can do for a pending one. The zero value has heard of none.
type Survey struct {
	// Reference is a node to compare with, or "".
	Reference string
	// JoinsTrial means that the reference is a baseline whose ChecksumVersion the pending replica is only now getting.
	JoinsTrial bool
	// HasBuildFailed means that the same build is contradicted on another node. HasBuildDiffered means that a
	// comparison has shown that, and not that node's own saved checksum, which its files may have caused.
	HasBuildFailed, HasBuildDiffered bool
	// HasBetterState means that another node has a state as the old build has left it, and the pending replica has not.
	HasBetterState bool
	// LacksAnswer means that a node has not answered, and AwaitsTest that one is testing its saved checksum. Either
	// may yet become the reference.
	LacksAnswer, AwaitsTest bool
	// OtherChecksumVersion is that of a peer whose sums cannot be compared, or 0.
	OtherChecksumVersion int
}

// Add counts the answer of a peer. own describes the pending replica.
func (s *Survey) Add(own, peer Answer) {
	// A replica that has failed the test of its saved checksum has not opened its state.
	isClosed := peer.Standing == Contradicted && peer.HasStopped
	isUntouched := (peer.Standing == Pending || isClosed) && !peer.WasContradicted
	isFromLog := own.PreviousBuild == 0
	s.HasBetterState = s.HasBetterState || (own.MayBeSpoiled() && isUntouched) || (isFromLog && isClosed)
	switch {
	case peer.Problem != "":
		s.LacksAnswer = true
	case peer.ChecksumVersion != own.ChecksumVersion:
		s.OtherChecksumVersion = cmp.Or(s.OtherChecksumVersion, peer.ChecksumVersion)
	case isClosed && peer.IsRollback: // The build before may be the cause.
	case peer.Standing == Contradicted:
		if peer.Build == own.Build || (peer.SharesRollout(own.Checks) && !own.IsRollback && !isFromLog) {
			s.HasBuildFailed = true
			s.HasBuildDiffered = s.HasBuildDiffered || (!isClosed && !own.IsRollback)
		}
	case peer.HasStopped:
	case peer.canVouchFor(own):
		s.Reference, s.JoinsTrial = peer.Node, peer.Standing == Baseline && own.changesChecksumVersion()
	case peer.Standing == Pending && peer.HasSavedChecksum:
		s.AwaitsTest = true
	}
}

// Trial returns the standing with which the pending replica serves if nothing can vouch for it.
func (s *Survey) Trial(own Answer) Standing {
	// A state that a new replica has built from the log has never served, but those of its peers have.
	own.ServedChecksumVersion = cmp.Or(own.ServedChecksumVersion, s.OtherChecksumVersion)
	if own.changesChecksumVersion() {
		return Baseline
	}
	return Uncompared
}
