package netutil

import "time"

// MinBytesPerSecond is the lowest throughput between nodes that the timeouts allow for.
const MinBytesPerSecond = 64 << 10

// TimeoutForSize returns the timeout for a call that transfers the given number of bytes. It is base, the
// timeout for an empty call, plus the transfer time at 64 KiB/s, so that a large transfer over a slow link can finish.
// For example, a call that may take 2 s when it is empty may take 18 s with 1 MiB.
func TimeoutForSize(base time.Duration, bytes int) time.Duration {
	return base + time.Duration(bytes)*time.Second/MinBytesPerSecond
}
