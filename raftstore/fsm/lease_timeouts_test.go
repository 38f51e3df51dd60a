package fsm

import (
	"testing"
	"time"
)

func TestScaleToLease(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct{ timeout, lease, want time.Duration }{
		{time.Second, 20 * ms, 50 * ms},
		{25 * ms, 20 * ms, 1250 * time.Microsecond},
		{20 * time.Second, 399 * ms, 19950 * ms},
		{time.Second, DefaultLeaseDuration, time.Second},
		{time.Second, time.Hour, time.Second},
		{time.Second, 0, time.Second},
	} {
		if got := ScaleToLease(c.timeout, c.lease); got != c.want {
			t.Errorf("ScaleToLease(%v, %v) = %v, want %v", c.timeout, c.lease, got, c.want)
		}
	}
}
