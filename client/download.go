package client

import (
	"context"
	"io"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// download is the timeout for a response of unknown size. Each byte received extends its deadline.
// It is not safe for concurrent use.
type download struct {
	deadline time.Time
	timer    *time.Timer
}

// newDownload returns a context that is canceled after base, with the cause context.DeadlineExceeded.
// Bytes read through its reader extend that time. The caller must call cancel.
func newDownload(ctx context.Context, base time.Duration) (limited context.Context, d *download, cancel func()) {
	limited, cancelCause := context.WithCancelCause(ctx)
	d = &download{
		deadline: time.Now().Add(base),
		timer:    time.AfterFunc(base, func() { cancelCause(context.DeadlineExceeded) }),
	}
	return limited, d, func() {
		d.timer.Stop()
		cancelCause(context.Canceled)
	}
}

// reader wraps r so that every 64 KiB read extends the deadline by one second.
func (d *download) reader(r io.Reader) io.Reader { return &downloadReader{download: d, source: r} }

type downloadReader struct {
	download *download
	source   io.Reader
}

// Read implements io.Reader.
func (r *downloadReader) Read(b []byte) (int, error) {
	n, err := r.source.Read(b)
	d := r.download
	d.deadline = d.deadline.Add(netutil.TimeoutForSize(0, n))
	d.timer.Reset(time.Until(d.deadline))
	return n, err
}
