package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/custom-data/flags"
)

const (
	maxBody = 256 << 10
	// commitTimeout limits a write to the metadata. It is long enough for a Raft election.
	commitTimeout = 5 * time.Second
	// heartbeatInterval keeps proxies from closing an idle event stream.
	heartbeatInterval = 15 * time.Second
	// streamWriteTimeout limits how long a client that stops reading keeps its event stream.
	streamWriteTimeout = 10 * time.Second
)

func (a *app) listFlags(w http.ResponseWriter, _ *http.Request) {
	all, err := a.flags.All()
	if err != nil {
		a.writeFailure(w, err)
		return
	}
	writeOK(w, map[string]any{"flags": all, "version": a.cluster.Snapshot().Version})
}

func (a *app) getFlag(w http.ResponseWriter, r *http.Request) {
	f, err := a.flags.Get(r.PathValue("name"))
	if err != nil {
		a.writeFailure(w, err)
		return
	}
	writeOK(w, f)
}

// putBody is the body of PUT /flags/{name}. If Version is set, the flag must currently have that
// version. Version 0 means that the flag must not exist.
type putBody struct {
	flags.Flag
	Version *uint64 `json:"version"`
}

func (a *app) putFlag(w http.ResponseWriter, r *http.Request) {
	var body putBody
	d := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody))
	d.DisallowUnknownFields()
	err := d.Decode(&body)
	if err == nil {
		if _, more := d.Token(); !errors.Is(more, io.EOF) {
			err = errors.New("unexpected data after the JSON object")
		}
	}
	if err != nil {
		writeError(w, http.StatusBadRequest, "invalid_body",
			`the body is not {"enabled":true,"percent":25,"users":["ada"],"note":"…","version":7}: `+err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), commitTimeout)
	defer cancel()
	name := r.PathValue("name")
	if body.Version == nil {
		err = a.flags.Put(ctx, name, body.Flag)
	} else {
		err = a.flags.CompareAndPut(ctx, name, *body.Version, body.Flag)
	}
	if err != nil {
		a.writeFailure(w, err)
		return
	}
	a.getFlag(w, r)
}

func (a *app) deleteFlag(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), commitTimeout)
	defer cancel()
	if err := a.flags.Delete(ctx, r.PathValue("name")); err != nil {
		a.writeFailure(w, err)
		return
	}
	writeOK(w, map[string]string{"status": "ok"})
}

func (a *app) evaluateFlag(w http.ResponseWriter, r *http.Request) {
	user := r.URL.Query().Get("user")
	if user == "" {
		writeError(w, http.StatusBadRequest, "invalid_parameter", "user is required: GET /flags/{name}/on?user=ada")
		return
	}
	f, err := a.flags.Get(r.PathValue("name"))
	if err != nil {
		a.writeFailure(w, err)
		return
	}
	on, why := f.For(f.Name, user)
	writeOK(w, map[string]any{"on": on, "why": why, "version": f.Version})
}

func (a *app) allocateNumbers(w http.ResponseWriter, r *http.Request) {
	count := uint64(1)
	if text := r.URL.Query().Get("count"); text != "" {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			writeError(w, http.StatusBadRequest, "invalid_parameter",
				fmt.Sprintf("count %.40q: use a number from 1 to %d", text, maxBlock))
			return
		}
		count = n
	}
	ctx, cancel := context.WithTimeout(r.Context(), commitTimeout)
	defer cancel()
	first, err := a.sequences.allocate(ctx, r.PathValue("name"), count)
	if err != nil {
		a.writeFailure(w, err)
		return
	}
	writeOK(w, map[string]uint64{"first": first, "last": first + count - 1})
}

func (a *app) listServices(w http.ResponseWriter, _ *http.Request) {
	t := a.cluster.Snapshot()
	writeOK(w, map[string]any{"services": services(t), "version": t.Version})
}

func (a *app) getService(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	t := a.cluster.Snapshot()
	all := services(t)[name]
	if len(all) == 0 {
		writeError(w, http.StatusNotFound,
			"not_found", fmt.Sprintf("no active node offers %.80q: GET /services lists the services", name))
		return
	}
	writeOK(w, map[string]any{"name": name, "instances": all, "version": t.Version})
}

// watch streams changes as server-sent events. The ID of an event is the version to resume from.
// If the client sends no version, or its version has been compacted, the stream starts with a
// "reset" event that carries the full state.
func (a *app) watch(w http.ResponseWriter, r *http.Request) {
	text := r.Header.Get("Last-Event-ID")
	if text == "" {
		text = r.URL.Query().Get("from")
	}
	from := uint64(0)
	if text != "" {
		var err error
		if from, err = strconv.ParseUint(text, 10, 64); err != nil {
			writeError(w, http.StatusBadRequest, "invalid_parameter", fmt.Sprintf("from %.40q: use the id of an event",
				text))
			return
		}
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	s := &eventStream{w: w, controller: http.NewResponseController(w)}
	// The retry field makes a browser reconnect after one second.
	if err := s.write([]byte("retry: 1000\n\n")); err != nil {
		return
	}
	for {
		if from == 0 {
			t := a.cluster.Snapshot()
			from = t.Version
			if err := s.send(from, "reset", changes(&clusterkit.Topology{}, t)); err != nil {
				return
			}
		}
		var done bool
		from, done = s.sendChanges(r.Context(), a.cluster, from)
		if done {
			return
		}
	}
}

// eventStream is the response to one GET /watch.
type eventStream struct {
	w          http.ResponseWriter
	controller *http.ResponseController
}

// sendChanges sends the changes after version from for one heartbeat interval, and then a
// heartbeat. It returns the version to continue from, or 0 if the client needs a reset.
// done reports that the client has disconnected or the node has stopped.
func (s *eventStream) sendChanges(
	ctx context.Context, ck *clusterkit.ClusterKit, from uint64,
) (next uint64, done bool) {
	heartbeatCtx, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	for u, err := range ck.Watch(heartbeatCtx, from) {
		if errors.Is(err, clusterkit.ErrCompacted) {
			return 0, false
		}
		from = u.After.Version
		if c := changes(u.Before, u.After); len(c) > 0 {
			if s.send(from, "change", c) != nil {
				return 0, true
			}
		}
	}
	if ctx.Err() != nil || heartbeatCtx.Err() == nil { // the client disconnected, or the node stopped
		return 0, true
	}
	return from, s.write([]byte(": heartbeat\n\n")) != nil
}

func (s *eventStream) send(version uint64, event string, c []change) error {
	data, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return s.write(fmt.Appendf(nil, "id: %d\nevent: %s\ndata: %s\n\n", version, event, data))
}

func (s *eventStream) write(p []byte) error {
	_ = s.controller.SetReadDeadline(time.Time{}) // the stream outlives the server's ReadTimeout
	_ = s.controller.SetWriteDeadline(time.Now().Add(streamWriteTimeout))
	if _, err := s.w.Write(p); err != nil {
		return err
	}
	return s.controller.Flush()
}

// writeFailure maps err to an HTTP status and writes the error response.
func (a *app) writeFailure(w http.ResponseWriter, err error) {
	switch {
	case errors.Is(err, flags.ErrNotFound):
		writeError(w, http.StatusNotFound, "not_found", err.Error())
	case errors.Is(err, clusterkit.ErrInvalid):
		writeError(w, http.StatusBadRequest, "invalid", err.Error())
	case errors.Is(err, clusterkit.ErrConflict):
		writeError(w, http.StatusConflict, "conflict", err.Error()+": read the current version and retry")
	case errors.Is(err, clusterkit.ErrUnavailable), errors.Is(err, clusterkit.ErrNotReady):
		w.Header().Set("Retry-After", "1")
		writeError(w, http.StatusServiceUnavailable, "unavailable", err.Error())
	case errors.Is(err, clusterkit.ErrUnknown):
		writeError(w, http.StatusServiceUnavailable, "outcome_unknown", err.Error())
	default:
		a.logger.Error("request failed", "error", err)
		writeError(w, http.StatusInternalServerError, "internal", err.Error())
	}
}

func writeError(w http.ResponseWriter, status int, code, message string) {
	writeJSON(w, status, map[string]any{"error": map[string]string{"code": code, "message": message}})
}

func writeOK(w http.ResponseWriter, v any) { writeJSON(w, http.StatusOK, v) }

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client has disconnected
}
