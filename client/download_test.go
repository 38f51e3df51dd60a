package client

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// slowReader returns rate bytes per second until no bytes are left or ctx is done.
type slowReader struct {
	ctx  context.Context
	rate int
	left int
}

func (s *slowReader) Read(b []byte) (int, error) {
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

func TestDownload_TimesOutBelowMinimumRate(t *testing.T) {
	for _, tc := range []struct {
		name         string
		rate         int
		wantComplete bool
	}{
		{"fast enough", netutil.MinBytesPerSecond, true},
		{"too slow", netutil.MinBytesPerSecond / 2, false},
		{"silent", 0, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, d, cancel := newDownload(t.Context(), 2*time.Second)
				defer cancel()
				r := d.reader(&slowReader{ctx, tc.rate, 100 * netutil.MinBytesPerSecond})
				buf := make([]byte, netutil.MinBytesPerSecond)
				var n int
				var err error
				for err == nil {
					var more int
					more, err = r.Read(buf)
					n += more
				}
				if tc.wantComplete && (!errors.Is(err, io.EOF) || n != 100*netutil.MinBytesPerSecond) {
					t.Errorf("got %v after %d bytes, want EOF after %d", err, n, 100*netutil.MinBytesPerSecond)
				}
				if !tc.wantComplete && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("got %v after %d bytes, want a timeout", err, n)
				}
			})
		})
	}
}
