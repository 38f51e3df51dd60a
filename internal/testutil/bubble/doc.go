// Package bubble wraps testing/synctest, which runs a test in an isolated "bubble" of goroutines with
// a virtual clock.
//
// Under the race detector, the package limits GOMAXPROCS to 1, because the detector in Go 1.26 is
// unreliable with bubbles on several CPUs (golang/go#78156). The detector still finds races, because
// it analyzes happens-before order and does not need parallel execution.
package bubble
