//go:build !linux && !darwin && !freebsd

package store

// diskSpace reports that the space is unknown. A copy then fails only when the disk is full.
func diskSpace(string) (free, total uint64, ok bool) { return 0, 0, false }
