package http

import (
	"net/http"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// This file uses runtime/pprof directly. Importing net/http/pprof would register the profiles on the
// host program's http.DefaultServeMux.

const (
	// defaultProfileSeconds is the duration of a CPU profile or trace if the request does not specify one.
	defaultProfileSeconds = 30
	// maxProfileDuration limits the duration of a CPU profile or trace.
	maxProfileDuration = 60 * time.Second
	// maxProfileDebugLevel is the highest debug level that pprof.Profile.WriteTo defines.
	maxProfileDebugLevel = 2
)

// serveProfile serves GET /debug/pprof/{profile}: a profile for go tool pprof, or an execution trace.
func (h *Handler) serveProfile(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("profile")
	seconds, err := intParam(r, "seconds", defaultProfileSeconds, int(maxProfileDuration/time.Second))
	if err != nil {
		return err
	}
	debug, err := intParam(r, "debug", 0, maxProfileDebugLevel)
	if err != nil {
		return err
	}
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("Content-Type", "application/octet-stream")
	switch name {
	case "profile":
		err = recordProfile(w, r, seconds, func() error { return pprof.StartCPUProfile(w) }, pprof.StopCPUProfile)
	case "trace":
		err = recordProfile(w, r, seconds, func() error { return trace.Start(w) }, trace.Stop)
	default:
		p := pprof.Lookup(name)
		if p == nil {
			return codeNotFound.errorf("unknown profile %s: use profile, trace, heap, allocs, goroutine, block, "+
				"mutex or threadcreate", quoted(name))
		}
		if name == "heap" {
			runtime.GC() // so that the profile shows only live objects
		}
		if debug > 0 {
			header.Set("Content-Type", "text/plain; charset=utf-8")
		}
		_ = p.WriteTo(w, debug) // fails only if the client has disconnected
	}
	if err != nil {
		return codeConflict.errorf("another profile is already being recorded: %v", err)
	}
	return nil
}

// recordProfile calls start, waits for the given seconds or until the client disconnects, and calls
// stop.
func recordProfile(w http.ResponseWriter, r *http.Request, seconds int, start func() error, stop func()) error {
	d := time.Duration(seconds) * time.Second
	extendWriteDeadline(w, r, d)
	if err := start(); err != nil {
		return err
	}
	defer stop()
	wakeup.Sleep(r.Context(), d)
	return nil
}

// extendWriteDeadline gives the response extra time beyond the server's WriteTimeout. It does nothing
// if the server has no WriteTimeout, because such a server might not reset the deadline afterwards.
func extendWriteDeadline(w http.ResponseWriter, r *http.Request, extra time.Duration) {
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.WriteTimeout > 0 {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(extra + s.WriteTimeout))
	}
}
