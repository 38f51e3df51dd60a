package rows

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
)

// Value is a string or a Document.
type Value struct {
	// Text is the string, or the Document as JSON. That has a space after each colon and comma, as Python writes it.
	Text string
	// Document is nil for a string. It is shared, so do not change it.
	Document *Document
}

// JSON returns the value as JSON. A string has no characters that need escapes.
func (v Value) JSON() string {
	if v.Document != nil {
		return v.Text
	}
	return `"` + v.Text + `"`
}

// Document is the value of the rows with a size like 200map.
type Document struct {
	Name    string            `json:"name"`
	Version int               `json:"version"`
	Updated time.Time         `json:"updated"`
	Tags    []string          `json:"tags"`
	Members map[string]Member `json:"members"`
}

// Member is an entry in the map of a Document.
type Member struct {
	Role   string  `json:"role"`
	Score  int     `json:"score"`
	Weight float64 `json:"weight"`
}

// noise is the text from which strings are cut. It is random, so that compression gains little.
var noise = sync.OnceValue(func() string {
	random := make([]byte, 6<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // It never fails.
	return base64.RawURLEncoding.EncodeToString(random)
})

// randomBelow returns a number from 0 to limit-1.
func randomBelow(limit int) int { return rand.IntN(limit) } //#nosec G404 -- load generation

// values returns a function that picks a random value of the row's size. It is cheap, and safe for concurrent use.
func (r Row) values() (func() Value, error) {
	text := noise()
	if r.Entries == 0 {
		return func() Value { return Value{Text: text[randomBelow(len(text)-r.Bytes):][:r.Bytes]} }, nil
	}
	var values [8]Value
	for i := range values {
		document := &Document{
			Name: "room", Version: i, Updated: time.Unix(1.8e9, 0).UTC(), Tags: []string{"eu", "ranked"},
			Members: make(map[string]Member, r.Entries),
		}
		for j := range r.Entries {
			member := Member{Role: text[1000*i+j:][:8], Score: i*j + 1, Weight: float64(j) + 0.5}
			document.Members[fmt.Sprint("user-", j)] = member
		}
		compact, err := json.Marshal(document)
		if err != nil {
			return nil, err
		}
		values[i] = Value{strings.NewReplacer(`":`, `": `, `,"`, `, "`).Replace(string(compact)), document}
	}
	return func() Value { return values[randomBelow(len(values))] }, nil
}

// CheckText returns an error unless a string that was read has the row's size.
func (r Row) CheckText(text string) error { return expect("bytes", len(text), r.Bytes) }

// CheckDocument returns an error unless a Document that was read has the row's size.
func (r Row) CheckDocument(d Document) error { return expect("map entries", len(d.Members), r.Entries) }

// CheckLength returns an error if an output is too short to have a number of the row's values, in any encoding.
func (r Row) CheckLength(length, values int) error {
	const minMemberBytes = 20
	if least := values * max(r.Bytes, minMemberBytes*r.Entries); length < least {
		return fmt.Errorf("got %d bytes, but %d values have at least %d", length, values, least)
	}
	return nil
}

func expect(what string, got, want int) error {
	if got != want {
		return fmt.Errorf("got %d %s, want %d", got, what, want)
	}
	return nil
}
