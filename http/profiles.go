package http

import (
	"net/http"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// Profiles are served by package runtime/pprof alone: importing net/http/pprof
// would put them on http.DefaultServeMux of the program around this one.

// maxProfile bounds how long a profile may be taken.
const maxProfile = 60 * time.Second

// profile serves one profile in the form of go tool pprof, or a trace.
func (h *Handler) profile(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("profile")
	seconds, err := number(r, "seconds", 30, int(maxProfile/time.Second))
	if err != nil {
		return err
	}
	debug, err := number(r, "debug", 0, 2)
	if err != nil {
		return err
	}
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("Content-Type", "application/octet-stream")
	switch name {
	case "profile":
		err = during(w, r, seconds, func() error { return pprof.StartCPUProfile(w) }, pprof.StopCPUProfile)
	case "trace":
		err = during(w, r, seconds, func() error { return trace.Start(w) }, trace.Stop)
	default:
		p := pprof.Lookup(name)
		if p == nil {
			return codeNotFound.errorf("there is no profile %s: use profile, trace, heap, allocs, goroutine, block, "+
				"mutex or threadcreate", quoted(name))
		}
		if name == "heap" {
			runtime.GC() // what is held, not what was
		}
		if debug > 0 {
			header.Set("Content-Type", "text/plain; charset=utf-8")
		}
		_ = p.WriteTo(w, debug) // the client is gone: nobody to tell
	}
	if err != nil {
		return codeConflict.errorf("another profile is being taken: %v", err)
	}
	return nil
}

// during runs between start and stop for some seconds, or until the client goes.
func during(w http.ResponseWriter, r *http.Request, seconds int, start func() error, stop func()) error {
	d := time.Duration(seconds) * time.Second
	extend(w, r, d)
	if err := start(); err != nil {
		return err
	}
	defer stop()
	wakeup.Sleep(r.Context(), d)
	return nil
}

// extend lets an answer begin later than the server's WriteTimeout allows. A
// server without one is left alone: nobody would take the deadline back.
func extend(w http.ResponseWriter, r *http.Request, by time.Duration) {
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.WriteTimeout > 0 {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(by + s.WriteTimeout))
	}
}
