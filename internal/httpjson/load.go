package httpjson

import "github.com/skshohagmiah/clusterkit/internal/load"

// Load is the field "load" of GET /partitions/stats.
type Load struct {
	// Summary has no Limit, which may contain a key.
	load.Summary
	Limit *LoadLimit `json:"limit,omitempty"`
}

// LoadLimit is what keeps the load uneven. Text describes it, and Advice says what would help.
type LoadLimit struct {
	// Limit has no Key.
	load.Limit
	// Key is set only for a client that may read all data. It is escaped like the content of a Go string literal, so it
	// has only printable characters.
	Key    string `json:"key,omitempty"`
	Text   string `json:"text"`
	Advice string `json:"advice"`
}
