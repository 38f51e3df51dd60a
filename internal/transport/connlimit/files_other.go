//go:build !unix

package connlimit

import "math"

// fileLimit reports that this platform has no limit on open files.
func fileLimit() int { return math.MaxInt }
