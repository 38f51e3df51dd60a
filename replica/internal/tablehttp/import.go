package tablehttp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// importTimeout limits the writes of one import. The table's own timeout is meant for one key, and may be far shorter.
// It is below the write timeout of the node's server, so that the client gets the error.
const importTimeout = 20 * time.Second

// ServeImport serves a request to the node's own HTTP API that stores the entries in the lines of its body. The result
// is as if it handled one line after the other, up to the first invalid one. defaultTTL is that of the table.
func (t *Table) ServeImport(w http.ResponseWriter, r *http.Request, defaultTTL time.Duration) {
	if err := t.serveImport(w, t.beginNodeAPI(w, r), defaultTTL); err != nil {
		WriteAPIError(w, err)
	}
}

func (t *Table) serveImport(w http.ResponseWriter, r *http.Request, defaultTTL time.Duration) error {
	query, err := parseQuery(r)
	if err := cmp.Or(err, checkParameters(query, "overwrite")); err != nil {
		return err
	}
	// The node holds the body, and the converted values.
	release, err := policy.ReserveBytes(r.Context(), 2*bodyBytes(r, tableapi.MaxImportBytes))
	if err != nil {
		return err
	}
	defer release()
	body, err := readBody(w, r, tableapi.MaxImportBytes)
	if err != nil {
		return err
	}
	lines := bytes.Count(bytes.TrimSuffix(body, []byte("\n")), []byte("\n")) + 1
	if lines > tableapi.MaxImportLines {
		return fmt.Errorf("%w: the body has %d lines: send at most %d",
			tableerr.ErrTooLarge, lines, tableapi.MaxImportLines)
	}
	batch := importBatch{table: t, defaultTTL: defaultTTL, overwrite: query.Has("overwrite")}
	batch.split(body, lines)
	if err := batch.convert(r.Context()); err != nil {
		return err
	}
	if err := batch.write(r.Context()); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, batch.result())
}

// importBatch is the work of one request.
type importBatch struct {
	table      *Table
	defaultTTL time.Duration
	overwrite  bool
	// rows has the lines that are not blank. After convert, it ends before the refused one.
	rows    []importRow
	refused *tableapi.RefusedLine
	// mutations stores each row under a key that does not exist. write takes it over.
	mutations []protocol.Mutation
	// byKey returns the result of indexRows, which it calls once.
	byKey func() map[string]*importRow
}

// importRow is one line of an import.
type importRow struct {
	number int
	text   []byte
	// key and value are those of the row's mutation.
	key   string
	value []byte
	// duplicate links the row in importBatch.byKey to the other rows with its key.
	duplicate *importRow
	outcome   importOutcome
	// err says why the line is invalid, or why it could not overwrite its key.
	err error
}

// importOutcome selects a field of tableapi.ImportCounts.
type importOutcome uint8

const (
	rowImported importOutcome = iota
	rowPresent
	rowLeft
)

// split sets the rows, and gives each its number and its text.
func (b *importBatch) split(body []byte, lines int) {
	b.rows = make([]importRow, 0, lines)
	number := 0
	for line := range bytes.Lines(body) {
		number++
		if text := trimLine(line); len(text) > 0 {
			b.rows = append(b.rows, importRow{number: number, text: text})
		}
	}
}

// convert sets the mutations on all CPUs, because that costs more than writing them. It returns only an error
// for which no line is at fault.
func (b *importBatch) convert(ctx context.Context) error {
	b.mutations = make([]protocol.Mutation, len(b.rows))
	var workers sync.WaitGroup
	share := len(b.rows)/runtime.GOMAXPROCS(0) + 1
	for first := 0; first < len(b.rows); first += share {
		workers.Go(func() {
			var parser lineParser
			for i := first; i < min(first+share, len(b.rows)); i++ {
				row, m := &b.rows[i], &b.mutations[i]
				if *m, row.err = b.convertLine(ctx, &parser, row.text); row.err != nil {
					return
				}
				row.key, row.value = m.Key.Name, m.Value
			}
		})
	}
	workers.Wait()
	for i := range b.rows {
		switch row := &b.rows[i]; {
		case errors.Is(row.err, codec.ErrNeedsType):
			return row.err
		case row.err != nil:
			_, described := describeError(row.err)
			b.refused = &tableapi.RefusedLine{Line: row.number, Code: described.Code, Message: described.Message}
			b.rows, b.mutations = b.rows[:i], b.mutations[:i]
			return nil
		}
	}
	return nil
}

func (b *importBatch) convertLine(ctx context.Context, parser *lineParser, text []byte) (m protocol.Mutation, _ error) {
	line, err := parser.parse(text)
	if err != nil {
		return m, err
	}
	m, err = line.expiry(b.defaultTTL)
	m.Key = b.table.raw.Key(line.key)
	if err := cmp.Or(err, tableerr.CheckKey(m.Key.Name), policy.Authorize(ctx, protocol.OpWrite, m.Key)); err != nil {
		return m, err
	}
	m.Value, err = b.table.encodeLine(&line, false, nil)
	return m, err
}

// encodeLine returns the stored form of a line's value, with the checks of a PUT. The exact bytes of a value that is
// neither a string nor a byte slice are its JSON form.
func (t *Table) encodeLine(line *importLine, exists bool, stored []byte) ([]byte, error) {
	if t.encodePlain != nil {
		if content, ok := line.content(t.valueType); ok {
			return t.encodePlain(line.key, content)
		}
	}
	if line.exact != nil {
		return t.encodeJSON(line.key, exists, stored, line.exact)
	}
	return t.encodeJSON(line.key, exists, stored, line.value)
}

// write stores one row of each key, and sets the outcomes of all rows.
func (b *importBatch) write(ctx context.Context) error {
	b.byKey = sync.OnceValue(b.indexRows)
	if !b.hasAscendingKeys() && len(b.byKey()) < len(b.rows) { // Sorted input with new keys needs no index.
		b.dropDuplicates()
	}
	resolve := b.resolve
	if b.overwrite && b.table.encodePlain != nil {
		resolve = nil // The value has no part that the write must keep.
	}
	ctx, cancel := context.WithTimeout(ctx, importTimeout)
	defer cancel()
	return b.table.raw.Import(policy.MarkForClient(ctx), b.mutations, resolve)
}

func (b *importBatch) hasAscendingKeys() bool {
	for i := 1; i < len(b.rows); i++ {
		if b.rows[i-1].key >= b.rows[i].key {
			return false
		}
	}
	return true
}

// indexRows returns the row that is written for each key: its first, or with overwrite its last. It links the others.
func (b *importBatch) indexRows() map[string]*importRow {
	byKey := make(map[string]*importRow, len(b.rows))
	for i := range b.rows {
		row := &b.rows[i]
		switch earlier := byKey[row.key]; {
		case earlier == nil || b.overwrite:
			row.duplicate, byKey[row.key] = earlier, row
		default:
			row.duplicate, earlier.duplicate = earlier.duplicate, row
		}
	}
	return byKey
}

// dropDuplicates leaves one mutation for each key.
func (b *importBatch) dropDuplicates() {
	distinct := b.mutations[:0]
	for i := range b.rows {
		if row := &b.rows[i]; b.byKey()[row.key] == row {
			distinct = append(distinct, b.mutations[i])
			b.resolve(row.key, false, nil) // Import does not ask about a key that it simply adds.
		}
	}
	b.mutations = distinct
}

// resolve is a rawtable.Resolve that also sets the outcomes of the key's rows.
func (b *importBatch) resolve(key string, exists bool, stored []byte) (value []byte, write bool) {
	written := b.byKey()[key]
	value, write = written.value, !exists
	var err error
	if exists && b.overwrite {
		line, _ := new(lineParser).parse(written.text) // convert has accepted it.
		value, err = b.table.encodeLine(&line, true, stored)
		write = err == nil
	}
	if write {
		stored = value
	}
	isStored := b.table.matcher(key, stored)
	for row := written; row != nil; row = row.duplicate {
		switch {
		case write && (row == written || b.overwrite):
			row.outcome = rowImported
		case isStored(row.value):
			row.outcome = rowPresent
		default:
			row.outcome, row.err = rowLeft, err
		}
	}
	return value, write
}

// matcher returns a function that reports whether a value is the same as stored, which means that a listing shows them
// alike. Their bytes may differ, because a codec may write a map in any order.
func (t *Table) matcher(key string, stored []byte) func(encoded []byte) bool {
	var have []byte
	var haveShown shownValue
	return func(encoded []byte) bool {
		if bytes.Equal(encoded, stored) {
			return true
		}
		if have == nil && haveShown.err == nil {
			have, haveShown = t.appendValue(nil, key, stored, false)
		}
		want, wantShown := t.appendValue(nil, key, encoded, false)
		return haveShown.err == nil && bytes.Equal(have, want) && bytes.Equal(haveShown.exact, wantShown.exact)
	}
}

func (b *importBatch) result() tableapi.ImportResult {
	result := tableapi.ImportResult{Refused: b.refused}
	for i := range b.rows {
		switch row := &b.rows[i]; row.outcome {
		case rowImported:
			result.Imported++
		case rowPresent:
			result.Present++
		case rowLeft:
			result.Left++
			result.LeftLines = append(result.LeftLines, row.asLeft())
		}
	}
	return result
}

func (r *importRow) asLeft() tableapi.LeftLine {
	left := tableapi.LeftLine{Line: r.number, Key: r.key}
	if !utf8.ValidString(left.Key) {
		left.KeyBase64 = []byte(left.Key)
	}
	if r.err != nil {
		left.Reason = fmt.Sprintf("%.500s", r.err)
	}
	return left
}
