package http

import (
	"context"
	"encoding/json"
	"net/http"
)

// Archive is the data that the application keeps with its nodes.
type Archive interface {
	// Export returns the piece that begins somewhere, the first one at "".
	Export(ctx context.Context, from string) (Piece, error)
	// Import puts a piece back.
	Import(context.Context, Piece) error
}

// Piece is a part of a backup.
type Piece struct {
	// Store is whose it is; "" if nobody keeps anything.
	Store string `json:"store"`
	// Data is that store's matter.
	Data json.RawMessage `json:"data,omitempty"`
	// Next is where the next piece begins; "" after the last.
	Next string `json:"next,omitempty"`
}

// maxPiece bounds one that is put back.
const maxPiece = 8 << 20

// export is no GET, since where a piece begins may be as long as a key.
func (h *Handler) export(w http.ResponseWriter, r *http.Request) error {
	var in struct {
		From string `json:"from"`
	}
	if err := decode(w, r, &in, maxPiece); err != nil {
		return err
	}
	p, err := h.node.Export(r.Context(), in.From)
	if err != nil {
		return err
	}
	return answer(w, p)
}

func (h *Handler) restore(w http.ResponseWriter, r *http.Request) error {
	var p Piece
	if err := decode(w, r, &p, maxPiece); err != nil {
		return err
	}
	return h.finish(w, h.node.Import(r.Context(), p))
}
