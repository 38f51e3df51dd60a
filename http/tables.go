package http

import "net/http"

// serveTables serves GET /tables.
func (h *Handler) serveTables(w http.ResponseWriter, r *http.Request) error {
	if _, err := h.bootstrappedTopology(); err != nil {
		return err
	}
	report, err := h.node.Tables(r.Context())
	if err != nil {
		return err
	}
	return writeOK(w, report)
}
