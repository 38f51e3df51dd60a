package main

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"net/http"
	"net/url"
	"strconv"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
)

const (
	// scanPageKeys is the largest page that a node returns, and oldScanPageKeys that of a node of release 0.1.0.
	scanPageKeys    = 10_000
	oldScanPageKeys = 1000
)

// tableScanCmd prints the entries of a table.
type tableScanCmd struct {
	tableClient
	Prefix   string `help:"Print only the keys with this prefix."`
	After    string `placeholder:"KEY" help:"Begin after this key, which must have the prefix."`
	Reverse  bool   `help:"Begin with the greatest key, and go down."`
	Limit    uint   `placeholder:"N" help:"Stop after N keys. Default: no limit."`
	KeysOnly bool   `help:"Do not fetch the values."`
}

// Help implements kong.HelpProvider.
func (*tableScanCmd) Help() string {
	return "Each line has a key, a tab and the value. With -o json, each line is a JSON object. A scan is not a " +
		"snapshot: a key that exists during the whole scan appears exactly once."
}

// Run prints one page after another, and fetches the next one concurrently.
func (c *tableScanCmd) Run(e *env) error {
	progress := e.startProgress()
	defer progress.clear()
	var page, next scanPage
	var fetching sync.WaitGroup
	defer fetching.Wait()
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	var out []byte
	var printed uint
	c.fetch(ctx, &page, "", c.keysAfter(printed, scanPageKeys))
	for page.err == nil {
		// Only the parser tells how many entries the page has, so the prefetch assumes the most.
		guess, keys := page.peekCursor(), c.keysAfter(printed+page.limit, page.limit)
		isPrefetched := guess != "" && keys > 0
		if isPrefetched {
			fetching.Go(func() { c.fetch(ctx, &next, guess, keys) })
		}
		out = out[:0]
		cursor, err := page.parse(func(entry *tableEntry) (err error) {
			printed++
			out, err = c.appendLine(out, entry, page.kind)
			return err
		})
		if err != nil {
			return err
		}
		if _, err := e.stdout.Write(out); err != nil || cursor == "" || c.keysAfter(printed, 1) == 0 {
			return err
		}
		if !isTerminal(e.stdout) { // Otherwise the entries show the progress.
			progress.update("scanned %s", formatKeyCount(int(printed))) //#nosec G115 -- far below 2^63
		}
		fetching.Wait()
		if !isPrefetched || guess != cursor {
			c.fetch(ctx, &next, cursor, c.keysAfter(printed, page.limit))
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		page, next = next, page
	}
	return page.err
}

// keysAfter returns how many keys to request after some are printed. It is at most pageKeys, and 0 at the limit.
func (c *tableScanCmd) keysAfter(printed, pageKeys uint) uint {
	if c.Limit == 0 {
		return pageKeys
	}
	return min(pageKeys, c.Limit-min(printed, c.Limit))
}

// scanPage is the response to one request of a scan.
type scanPage struct {
	url *url.URL
	// limit is the most entries that the page may have.
	limit uint
	kind  valueType
	body  bytes.Buffer
	err   error
}

// fetch replaces page with the one that has a cursor, and reuses its memory.
func (c *tableScanCmd) fetch(ctx context.Context, page *scanPage, cursor string, limit uint) {
	query := url.Values{"prefix": {c.Prefix}, "limit": {strconv.FormatUint(uint64(limit), 10)}}
	if c.After != "" {
		query.Set("after", c.After)
	}
	if c.Reverse {
		query.Set("reverse", "true")
	}
	if c.KeysOnly {
		query.Set("keys_only", "true")
	}
	if cursor != "" {
		query.Set("cursor", cursor)
	}
	page.limit = limit
	page.body.Reset()
	page.kind, page.err = c.exchange(ctx, http.MethodGet, query, nil, nil, func(resp *http.Response) error {
		page.url = resp.Request.URL
		return adminclient.ReadResponse(resp, &page.body)
	})
	if limit > oldScanPageKeys && adminclient.HasCode(page.err, "invalid_request") {
		c.fetch(ctx, page, cursor, oldScanPageKeys)
	}
}

// peekCursor returns the cursor without parsing the entries, if it is at the end of the page, where a node puts it.
func (p *scanPage) peekCursor() string {
	rest, _ := bytes.CutSuffix(bytes.TrimSpace(p.body.Bytes()), []byte(`"}`))
	start := bytes.LastIndexByte(rest, '"') + 1
	if !bytes.HasSuffix(rest[:start], []byte(`,"cursor":"`)) {
		return ""
	}
	return string(rest[start:])
}

// parse passes each entry to visit, which must not keep it, and returns the cursor.
func (p *scanPage) parse(visit entryVisitor) (cursor string, _ error) {
	document := struct {
		Entries entryVisitor `json:"entries"`
		Cursor  string       `json:"cursor"`
	}{Entries: visit}
	if err := jsonv2.Unmarshal(p.body.Bytes(), &document, entryOptions); err != nil {
		return "", adminclient.NotAPIError(p.url, adminclient.UnexpectedJSON)
	}
	return document.Cursor, nil
}

// entryVisitor stands for an array of entries, and is called for each.
type entryVisitor func(*tableEntry) error

// UnmarshalJSONFrom implements jsonv2.UnmarshalerFrom.
func (visit *entryVisitor) UnmarshalJSONFrom(decoder *jsontext.Decoder) error {
	if decoder.PeekKind() != '[' {
		return jsonv2.UnmarshalDecode(decoder, new([]tableEntry)) // It accepts null, and explains anything else.
	}
	_, err := decoder.ReadToken()
	var entry tableEntry
	for err == nil && decoder.PeekKind() != ']' {
		entry = tableEntry{Value: entry.Value[:0]}
		if err = jsonv2.UnmarshalDecode(decoder, &entry); err == nil {
			err = (*visit)(&entry)
		}
	}
	if err == nil {
		_, err = decoder.ReadToken()
	}
	return err
}

func (c *tableScanCmd) appendLine(b []byte, entry *tableEntry, kind valueType) ([]byte, error) {
	if c.wantsJSON() {
		return appendJSONLine(b, entry)
	}
	b = entry.appendKey(b)
	if !c.KeysOnly {
		b = entry.appendValue(append(b, '\t'), kind)
	}
	return append(b, '\n'), nil
}
