package tablehttp

import (
	"encoding/base64"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// parsePage returns the range of the page that a request selects. The caller has refused the parameters that it does
// not support.
func parsePage(query url.Values, defaultLimit, maxLimit int) (protocol.Range, error) {
	options := rawtable.ScanOptions{After: query.Get("after"), Limit: defaultLimit, Reverse: query.Has("reverse")}
	if text := query.Get("limit"); text != "" {
		limit, err := strconv.Atoi(text)
		if err != nil || limit < 1 || limit > maxLimit {
			return protocol.Range{}, fmt.Errorf("%w: the limit is %q: use 1 to %d", tableerr.ErrInvalid, text, maxLimit)
		}
		options.Limit = limit
	}
	keys, err := options.Range(query.Get("prefix"))
	if cursor := query.Get("cursor"); cursor != "" && err == nil {
		keys.Start, err = parseCursor(&keys, cursor)
	}
	return keys, err
}

// The cursor of a page is the last key of the previous page, followed by one of these bytes.
const (
	forwardCursor = "\x00"
	reverseCursor = "\x01"
)

func cursorSuffix(keys *protocol.Range) string {
	if keys.Reverse {
		return reverseCursor
	}
	return forwardCursor
}

// pageCursor returns the cursor of the page of a range that follows lastKey.
func pageCursor(keys *protocol.Range, lastKey string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(lastKey + cursorSuffix(keys)))
}

// parseCursor returns the start of the page that has a cursor. It refuses a cursor from another range, which would
// repeat or skip keys.
func parseCursor(keys *protocol.Range, cursor string) (start string, err error) {
	decoded, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil {
		return "", fmt.Errorf("%w: the cursor is malformed: use that of the previous page", tableerr.ErrInvalid)
	}
	lastKey, hasDirection := strings.CutSuffix(string(decoded), cursorSuffix(keys))
	if !hasDirection || !strings.HasPrefix(lastKey, keys.Prefix) {
		return "", fmt.Errorf("%w: the cursor is not for this prefix and order: "+
			"use that of the previous page, and keep its prefix and reverse", tableerr.ErrInvalid)
	}
	return keys.StartAfter(lastKey), nil
}
