package verdict

import "github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"

// Survey is what the other replicas can do for a pending one. The zero value has heard of none.
type Survey struct {
	// Reference is a node to compare with, or "".
	Reference string
	// HasBuildFailed means that the same build is contradicted on another node.
	HasBuildFailed bool
	// LacksAnswer means that a node has not answered, and AwaitsTest that one is testing its saved checksum. Either
	// may yet become the reference.
	LacksAnswer, AwaitsTest bool
}

// Add counts the answer of a peer. own describes the pending replica.
func (s *Survey) Add(own, peer Answer) {
	switch {
	case peer.Problem != "":
		s.LacksAnswer = true
	case peer.ChecksumVersion != own.ChecksumVersion:
	case peer.Standing == statedir.Contradicted:
		s.HasBuildFailed = s.HasBuildFailed || peer.SharesRollout(own.Checks)
	case peer.HasStopped:
	case peer.canVouchFor(own):
		s.Reference = peer.Node
	case peer.Standing == statedir.Pending && peer.HasSavedChecksum:
		s.AwaitsTest = true
	}
}
