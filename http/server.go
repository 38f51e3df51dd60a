package http

import (
	"cmp"
	"log/slog"
	"net/http"
	"time"
)

// maxHeaderBytes limits the request line and headers. Browsers and proxies send much less.
const maxHeaderBytes = 16 << 10

// NewServer returns a server with timeouts and a header size limit that protect against slow or
// abusive clients. Serve it on a [Listener], which limits the number of connections. /events streams
// set their own deadlines, so the timeouts do not close them.
//
// If h has a Close method, as [Handler] does, Shutdown calls it, so that open streams do not block the
// shutdown. A nil logger discards log output.
func NewServer(h http.Handler, logger *slog.Logger) *http.Server {
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler))
	s := &http.Server{
		ConnContext:       ConnContext,
		Handler:           h,
		ReadHeaderTimeout: 30 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       60 * time.Second,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		// Pass "OPTIONS *" to the handler, like every other request.
		DisableGeneralOptionsHandler: true,
	}
	if c, ok := h.(interface{ Close() }); ok {
		s.RegisterOnShutdown(c.Close)
	}
	return s
}
