package tablehttp

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// maxReadBytes limits the stored values of a call that reads many keys, and also their entries in the response.
const maxReadBytes = 32 << 20

var errResponseFull = fmt.Errorf("%w: the values have more than %d bytes: ask for fewer keys",
	tableerr.ErrTooLarge, maxReadBytes)

// serveReadMany reads the keys in the query, or those in the body of a POST.
func (t *Table) serveReadMany(
	w http.ResponseWriter, r *http.Request, query url.Values, held *policy.Reservation,
) error {
	keys, err := keysToRead(w, r, query, held)
	if err != nil {
		return err
	}
	if err := held.Grow(len(keys) * bytesPerKey); err != nil {
		return err
	}
	read := newManyRead(t, keys, held)
	read.fetch(r.Context())
	buffer, recycle := borrowBuffer(read.expectedBytes())
	defer recycle()
	results := read.appendResults(r.Context(), append(buffer, resultsStart...))
	writeResults(w, r, results, summarize(read.keys, read.failures))
	return nil
}

func keysToRead(w http.ResponseWriter, r *http.Request, query url.Values, held *policy.Reservation) ([]string, error) {
	if r.Method == http.MethodPost {
		if err := checkParameters(query, "many"); err != nil {
			return nil, err
		}
		body, err := readKeys(w, r, '[', held)
		return body.keys, err
	}
	keys := query["key"]
	query.Del("key")
	switch {
	case slices.Contains(keys, ""):
		return nil, errEmptyKey
	case len(keys) > maxManyKeys:
		return nil, errTooManyKeys
	}
	return keys, checkParameters(query, "key", "many")
}

// manyRead is the work of one request.
type manyRead struct {
	table *Table
	held  *policy.Reservation
	// keys are distinct. indexes has the position of each in keys and in records.
	keys     []string
	indexes  map[string]int
	records  []protocol.Record
	failures tableerr.KeyErrors
	// storedBytes is the size of the values that have arrived.
	storedBytes atomic.Int64
}

func newManyRead(t *Table, keys []string, held *policy.Reservation) *manyRead {
	m := &manyRead{
		table: t, held: held, keys: keys[:0], indexes: make(map[string]int, len(keys)),
		failures: make(tableerr.KeyErrors),
	}
	for _, key := range keys {
		if _, isRepeated := m.indexes[key]; !isRepeated {
			m.indexes[key] = len(m.keys)
			m.keys = append(m.keys, key)
		}
	}
	m.records = make([]protocol.Record, len(m.keys))
	return m
}

// fetch sets the records and the failures. It stops reading as soon as it cannot hold a value.
func (m *manyRead) fetch(ctx context.Context) {
	allowed := make([]string, 0, len(m.keys))
	for _, key := range m.keys { // A request with one denied key would fail the others of its partition.
		if err := policy.Authorize(ctx, protocol.OpGet, m.table.raw.Key(key)); err != nil {
			m.failures[key] = err
		} else {
			allowed = append(allowed, key)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stopped atomic.Pointer[error]
	err := m.table.raw.ReadMany(ctx, allowed, func(key string, record *protocol.Record) error {
		err := m.keep(key, record)
		if err != nil {
			stopped.CompareAndSwap(nil, new(err))
			cancel()
		}
		return err
	})
	failures, _ := errors.AsType[tableerr.KeyErrors](err)
	if reason := stopped.Load(); reason != nil {
		for key := range failures {
			failures[key] = *reason
		}
	}
	maps.Copy(m.failures, failures)
}

// keep may be called concurrently for different keys.
func (m *manyRead) keep(key string, record *protocol.Record) error {
	if m.storedBytes.Add(int64(len(record.Value))) > maxReadBytes {
		return errResponseFull
	}
	if err := m.held.Grow(len(record.Value)); err != nil {
		return err
	}
	kept := &m.records[m.indexes[key]]
	*kept = *record
	kept.Name = key
	return nil
}

// expectedBytes estimates the size of the response.
func (m *manyRead) expectedBytes() (size int) {
	const usualOverhead = 80
	for i := range m.records {
		size += usualOverhead + len(m.keys[i]) + len(m.records[i].Value)
	}
	return size
}

// appendResults appends the result of each key. A key fails if its entry does not fit, or lacks the value.
func (m *manyRead) appendResults(ctx context.Context, b []byte) []byte {
	var full error
	for i, key := range m.keys {
		if i > 0 {
			b = append(b, ',')
		}
		record := &m.records[i]
		if record.Exists && full == nil {
			if b, full = m.appendRecord(ctx, b, record); full == nil {
				continue
			}
		}
		if record.Exists {
			m.failures[key] = full
		}
		if err := m.failures[key]; err != nil {
			b = append(appendKeyError(appendKey(b, key), err), '}')
		} else {
			b = append(appendKey(b, key), `,"missing":true}`...)
		}
	}
	return b
}

// appendRecord appends an entry, unless the response or the client's limit has no room for it.
func (m *manyRead) appendRecord(ctx context.Context, b []byte, record *protocol.Record) ([]byte, error) {
	extended, unshown := m.table.appendEntry(ctx, b, record, true)
	if len(extended) > maxReadBytes {
		return extended[:len(b)], errResponseFull
	}
	// The entry takes the place of the record.
	if err := m.held.Grow(max(len(extended)-len(b)-len(record.Value)-bytesPerKey, 0)); err != nil {
		return extended[:len(b)], err
	}
	if unshown != nil {
		m.failures[record.Name] = unshown
	}
	record.Value = nil
	return extended, nil
}
