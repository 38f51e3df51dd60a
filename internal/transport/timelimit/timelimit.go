// Package timelimit computes timeouts for calls between nodes. A timeout grows with the size of the
// payload, so that a large transfer over a slow link can finish. For example, a call that may take
// 2 s when it is empty may take 18 s with 1 MiB.
package timelimit

import (
	"context"
	"io"
	"time"
)

// MinBytesPerSecond is the lowest throughput between nodes that the timeouts allow for.
const MinBytesPerSecond = 64 << 10

// ForSize returns the timeout for a call that transfers the given number of bytes. It is base, the
// timeout for an empty call, plus the transfer time at 64 KiB/s.
func ForSize(base time.Duration, bytes int) time.Duration {
	return base + time.Duration(bytes)*time.Second/MinBytesPerSecond
}

// Download is the timeout for a response of unknown size. Each byte received extends its deadline.
// It is not safe for concurrent use.
type Download struct {
	deadline time.Time
	timer    *time.Timer
}

// NewDownload returns a context that is canceled after base, with the cause context.DeadlineExceeded.
// Bytes read through [Download.Reader] extend that time. The caller must call cancel.
func NewDownload(ctx context.Context, base time.Duration) (limited context.Context, d *Download, cancel func()) {
	limited, cancelCause := context.WithCancelCause(ctx)
	d = &Download{
		deadline: time.Now().Add(base),
		timer:    time.AfterFunc(base, func() { cancelCause(context.DeadlineExceeded) }),
	}
	return limited, d, func() {
		d.timer.Stop()
		cancelCause(context.Canceled)
	}
}

// Reader wraps r so that every 64 KiB read extends the deadline by one second.
func (d *Download) Reader(r io.Reader) io.Reader { return &downloadReader{download: d, source: r} }

type downloadReader struct {
	download *Download
	source   io.Reader
}

// Read implements io.Reader.
func (r *downloadReader) Read(b []byte) (int, error) {
	n, err := r.source.Read(b)
	d := r.download
	d.deadline = d.deadline.Add(ForSize(0, n))
	d.timer.Reset(time.Until(d.deadline))
	return n, err
}
