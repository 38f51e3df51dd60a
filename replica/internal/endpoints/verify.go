package endpoints

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// serveVerify serves POST /verify. The response has one tableapi.VerifyReport per line. The verification ends when
// the client disconnects.
func (s server) serveVerify(w http.ResponseWriter, r *http.Request) error {
	if err := ckhttp.DecodeJSON(w, r, &ckhttp.NoBody{}, ckhttp.MaxJSON); err != nil {
		return err
	}
	if _, err := s.handler.BootstrappedTopology(); err != nil {
		return err
	}
	return s.handler.ServeStream(w, r, s.streamReports)
}

func (s server) streamReports(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	controller := http.NewResponseController(w)
	responded := false
	send := func(report tableapi.VerifyReport) {
		if !responded {
			responded = true
			w.Header().Set("Content-Type", "application/x-ndjson")
			w.Header().Set("Cache-Control", "no-store")
			w.Header().Set("X-Accel-Buffering", "no")
		}
		// An embedder's ResponseWriter may support neither deadlines nor flushing.
		_ = controller.SetWriteDeadline(time.Now().Add(ckhttp.EventWriteTimeout))
		if err := json.NewEncoder(w).Encode(report); err != nil {
			cancel()
		}
		_ = controller.Flush()
	}
	report, err := s.tables.Verify(ctx, send)
	if err == nil {
		send(report)
	}
	if responded {
		return nil // After an error, the client sees that the last report is not done.
	}
	return err
}
