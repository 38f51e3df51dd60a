package timelimit

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// trickle brings a number of bytes each second, as long as its context lasts.
type trickle struct {
	ctx  context.Context
	rate int
	left int
}

func (s *trickle) Read(b []byte) (int, error) {
	if s.left == 0 {
		return 0, io.EOF
	}
	select {
	case <-time.After(time.Second):
	case <-s.ctx.Done():
		return 0, context.Cause(s.ctx)
	}
	n := min(len(b), s.rate, s.left)
	s.left -= n
	return n, nil
}

// TestADownloadMayTakeWhatItsSizeTakes, and no longer.
func TestADownloadMayTakeWhatItsSizeTakes(t *testing.T) {
	for _, tc := range []struct {
		name string
		rate int
		ok   bool
	}{{"fast enough", LeastRate, true}, {"too slow", LeastRate / 2, false}, {"silent", 0, false}} {
		t.Run(tc.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, d, cancel := NewDownload(t.Context(), 2*time.Second)
				defer cancel()
				r, buf := d.Reader(&trickle{ctx, tc.rate, 100 * LeastRate}), make([]byte, LeastRate)
				n, err := 0, error(nil)
				for err == nil {
					var more int
					more, err = r.Read(buf)
					n += more
				}
				if tc.ok && (!errors.Is(err, io.EOF) || n != 100*LeastRate) ||
					!tc.ok && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%d bytes came, then %v", n, err)
				}
			})
		})
	}
}
