package tablebackup

// Almost all bytes of a chunk are its entries in base64. A JSON decoder would scan them once for each level of
// nesting, although decoding the base64 checks them anyway. This file therefore cuts them out first.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

// CutData divides a JSON object whose last member is the object "data", as in a line of a backup, and in the bodies
// that carry a chunk. envelope is the object without that member, and data points into text. It validates neither, so
// the division is only right if both are valid.
func CutData(text []byte) (envelope, data []byte, ok bool) {
	head, data, _ := bytes.Cut(bytes.TrimSpace(text), []byte(`,"data":`))
	if !bytes.HasPrefix(data, []byte("{")) || !bytes.HasSuffix(data, []byte("}}")) {
		return nil, nil, false
	}
	return append(bytes.Clone(head), '}'), data[:len(data)-1], true
}

// Parse decodes a chunk, which then shares no memory with data. The error is version.ErrIncompatible if it has another
// version.
func Parse(data []byte) (*Chunk, error) { return new(Parser).Parse(data) }

// Parser decodes one chunk after another, and reuses the memory of their entries. The zero value is ready to use.
type Parser struct{ entries []byte }

// Parse is like the function Parse, but each Part.Entries is valid only until the next call.
func (p *Parser) Parse(data []byte) (*Chunk, error) {
	if chunk := parseOutline(data); chunk != nil && p.decodeEntries(chunk, len(data)) {
		return chunk, nil
	}
	return parseWhole(data)
}

func parseWhole(data []byte) (*Chunk, error) {
	var chunk Chunk
	err := jsonv2.Unmarshal(data, &chunk, json.DefaultOptionsV1(),
		jsontext.AllowDuplicateNames(false), jsontext.AllowInvalidUTF8(false))
	// Another version may have other types. Unmarshal still decodes the fields that fit.
	if err == nil || chunk.Format != 0 {
		const subject = "the backup's tables have format version"
		if err := version.Only(Version).Check(subject, chunk.Format); err != nil {
			return nil, err
		}
	}
	if err != nil {
		return nil, fmt.Errorf("the chunk is not from a backup of tables: %w", err)
	}
	return &chunk, nil
}

// parseOutline decodes a chunk, except that each Part.Entries is still unchecked base64, and points into data. It
// returns nil unless the chunk has entries, in the form that encoding/json writes.
func parseOutline(data []byte) *Chunk {
	// No valid part has the entries standIn.
	const member, standIn, encodedStandIn = `"entries":"`, "\x00", "AA=="
	var outline []byte
	var texts [][]byte
	for {
		before, after, _ := bytes.Cut(data, []byte(member))
		text, after, found := bytes.Cut(after, []byte(`"`))
		if !found {
			break
		}
		outline = append(append(outline, before...), member+encodedStandIn+`"`...)
		texts, data = append(texts, text), after
	}
	if len(texts) == 0 {
		return nil
	}
	chunk, err := parseWhole(append(outline, data...))
	if err != nil {
		return nil
	}
	for i := range chunk.Parts {
		if part := &chunk.Parts[i]; len(part.Entries) > 0 {
			if string(part.Entries) != standIn || len(texts) == 0 {
				return nil
			}
			part.Entries, texts = texts[0], texts[1:]
		}
	}
	if len(texts) > 0 { // Something other than a part has a member of that name.
		return nil
	}
	return chunk
}

// decodeEntries completes the result of parseOutline for size bytes, and reports whether its entries are plain base64.
func (p *Parser) decodeEntries(c *Chunk, size int) bool {
	p.entries = slices.Grow(p.entries[:0], base64.StdEncoding.DecodedLen(size))
	unused := p.entries
	for i := range c.Parts {
		text := c.Parts[i].Entries
		if text == nil {
			continue
		}
		entries, err := base64.StdEncoding.AppendDecode(unused, text)
		if err != nil || base64.StdEncoding.EncodedLen(len(entries)) != len(text) { // The decoder skips line breaks.
			return false
		}
		c.Parts[i].Entries, unused = slices.Clip(entries), entries[len(entries):]
	}
	return true
}
