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

func TestRange_Negotiate(t *testing.T) {
	t.Parallel()
	const ours = "but ClusterKit " + Release + " supports 2 to 3"
	for _, tc := range []struct {
		peer     Range
		want     int
		wantText string
	}{
		{peer: Range{1, 2}, want: 2},
		{peer: Range{3, 9}, want: 3},
		{peer: Range{1, 9}, want: 3},
		{peer: Range{1, 1}, wantText: "version 1 of x, " + ours + "; upgrade the peer"},
		{peer: Range{4, 5}, wantText: "version 4 to 5 of x, " + ours + "; upgrade this"},
		{peer: Range{3, 2}, wantText: "version 3 to 2 of x"},
	} {
		received := DecodeRange([EncodedBytes]byte(tc.peer.Append(nil)))
		got, err := Range{2, 3}.Negotiate("x", received)
		if got != tc.want || errors.Is(err, ErrIncompatible) != (tc.wantText != "") {
			t.Errorf("peer %v: got %d, %v; want %d", tc.peer, got, err, tc.want)
		}
		if err != nil && !strings.Contains(err.Error(), tc.wantText) {
			t.Errorf("peer %v: got %q, want %q in it", tc.peer, err, tc.wantText)
		}
	}
}
