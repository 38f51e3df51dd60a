//go:build race

package bubble

import (
	"runtime"
	"sync"
)

// RaceEnabled reports whether the race detector is enabled.
const RaceEnabled = true

// procLimit counts the running bubbles and saves the original GOMAXPROCS.
var procLimit struct {
	sync.Mutex
	bubbles    int
	savedProcs int
}

// limitProcs sets GOMAXPROCS to 1. The original value returns once every caller has called restore.
func limitProcs() (restore func()) {
	procLimit.Lock()
	defer procLimit.Unlock()
	if procLimit.bubbles == 0 {
		procLimit.savedProcs = runtime.GOMAXPROCS(1)
	}
	procLimit.bubbles++
	return func() {
		procLimit.Lock()
		defer procLimit.Unlock()
		procLimit.bubbles--
		if procLimit.bubbles == 0 {
			runtime.GOMAXPROCS(procLimit.savedProcs)
		}
	}
}
