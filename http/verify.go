package http

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
)

// serveVerify serves POST /verify. The response has one api.VerifyReport per line. The verification ends when the
// client disconnects.
func (h *Handler) serveVerify(w http.ResponseWriter, r *http.Request) error {
	if err := decodeJSON(w, r, &noBody{}, maxJSON); err != nil {
		return err
	}
	if _, err := h.bootstrappedTopology(); err != nil {
		return err
	}
	release, err := h.admitStream(r, "close some watches")
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()

	controller := http.NewResponseController(w)
	responded := false
	send := func(report api.VerifyReport) {
		if !responded {
			responded = true
			w.Header().Set("Content-Type", "application/x-ndjson")
			w.Header().Set("Cache-Control", "no-store")
			w.Header().Set("X-Accel-Buffering", "no")
		}
		// An embedder's ResponseWriter may support neither deadlines nor flushing.
		_ = controller.SetWriteDeadline(time.Now().Add(eventWriteTimeout))
		if err := json.NewEncoder(w).Encode(report); err != nil {
			cancel()
		}
		_ = controller.Flush()
	}
	report, err := h.node.VerifyTables(ctx, send)
	if err == nil {
		send(report)
	}
	if responded {
		return nil // After an error, the client sees that the last report is not done.
	}
	return err
}
