//go:build !race

package bubble

// RaceEnabled reports whether the race detector is enabled.
const RaceEnabled = false

// limitProcs does nothing without the race detector.
func limitProcs() (restore func()) { return func() {} }
