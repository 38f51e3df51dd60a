package version

import (
	"errors"
	"strings"
	"testing"
)

func TestRange_Check(t *testing.T) {
	t.Parallel()
	for found, want := range map[int]error{0: ErrIncompatible, 1: nil, 2: ErrIncompatible} {
		if err := Only(1).Check("the file has version", found); !errors.Is(err, want) {
			t.Errorf("version %d: got %v, want %v", found, err, want)
		}
	}
}

func TestRange_Mismatch(t *testing.T) {
	t.Parallel()
	const ours = "but ClusterKit " + Release + " supports 2 to 3"
	for peer, wantText := range map[Range]string{
		{1, 1}: "version 1 of x, " + ours + "; upgrade the peer",
		{4, 5}: "version 4 to 5 of x, " + ours + "; upgrade this",
		{3, 2}: "version 3 to 2 of x",
	} {
		received := DecodeRange([EncodedBytes]byte(peer.Append(nil)))
		err := Range{2, 3}.Mismatch("x", received)
		if !errors.Is(err, ErrIncompatible) || !strings.Contains(err.Error(), wantText) {
			t.Errorf("peer %v: got %v, want %v with %q in it", peer, err, ErrIncompatible, wantText)
		}
	}
}
