//go:build !linux && !darwin && !freebsd

package disk

import "math"

func (folder) Free() int64 { return math.MaxInt64 }
