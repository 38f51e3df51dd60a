package disk

import "runtime"

// stop handles a fatal storage error on one of Raft's goroutines. The error must stop this node, but not the
// process that embeds it. stop records the failure and exits the goroutine, so the node never votes or
// appends again. The goroutine's deferred calls run, so Raft counts it as finished.
//
// Before SetRunning, the current goroutine belongs to the application, so stop returns the error instead.
//
// Upstream: Config in config.go, as of v1.7.3. Remove this when Config has a callback for fatal errors.
func (h *Health) stop(err error) error {
	if !h.running.Load() {
		return err
	}
	h.Fail(err)
	runtime.Goexit()
	return err
}
