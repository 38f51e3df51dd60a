//go:build !linux && !darwin

package lease

import "time"

var processStart = time.Now()

// bootTime reads Go's monotonic clock. On Windows that is the interrupt time, which includes sleep and hibernation.
func bootTime() time.Duration { return time.Since(processStart) }
