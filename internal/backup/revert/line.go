package revert

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	"github.com/skshohagmiah/clusterkit/ring"
)

// timeLayout has a fixed width, so that jq can compare times as text.
const timeLayout = "2006-01-02T15:04:05.000Z"

// line is the JSON form of a change. All fields but Undo are for people and their filters.
type line struct {
	// Left is set only in the report of a revert.
	Left  string `json:"left,omitempty"`
	Time  string `json:"time"`
	Table string `json:"table"`
	Key   string `json:"key"`
	// KeyBase64 has the exact bytes of a key that is not UTF-8.
	KeyBase64   []byte          `json:"key_base64,omitempty"`
	Op          string          `json:"op"`
	Old         json.RawMessage `json:"old"`
	New         json.RawMessage `json:"new"`
	Transaction string          `json:"transaction"`
	Changes     int             `json:"changes"`
	Undo        []byte          `json:"undo"`
}

// Formatter turns changes into lines. The zero value is ready to use. It is not safe for concurrent use.
type Formatter struct {
	// displays caches the result of newDisplay, by table name.
	displays map[string]display
}

// FormatLine returns one line of JSON with its newline. It has only printable characters. The caller owns it. The
// trail is the result of Trails.Find. Without one, a revert cannot verify that a deleted row has had no later change.
func (f *Formatter) FormatLine(change archive.RowChange, trail *Trail) []byte {
	if f.displays == nil {
		f.displays = make(map[string]display)
	}
	table := change.Table.Name
	if f.displays[table].record != change.Table {
		f.displays[table] = newDisplay(change.Table)
	}
	u := undo{
		ClusterID: change.ClusterID, Table: table, FormatID: change.Table.FormatID, Key: change.Key,
		Revision: change.Revision, Previous: change.OldRevision, IsExpiry: change.Kind == tablebackup.ChangeExpire,
		Transaction: countTables(change.TransactionTables),
	}
	if old := change.Old; old != nil {
		u.Old = &oldRow{
			Value: old.Value, TTL: old.TTL, Remaining: old.Remaining, Deadline: old.Deadline,
			InheritsTTL: old.InheritsTTL,
		}
	}
	if change.New != nil {
		u.NewHash = tablebackup.HashValue(change.New.Value)
	}
	l := line{
		Time: change.Time.UTC().Format(timeLayout), Table: table, Op: u.op(),
		Key: string([]rune(string(change.Key))),
		Old: f.displays[table].show(change.Old), New: f.displays[table].show(change.New),
		Transaction: transactionOf(u.row(), u.Revision, u.IsExpiry).String(),
		Changes:     len(change.TransactionTables),
	}
	if !utf8.Valid(change.Key) {
		l.KeyBase64 = change.Key
	}
	l.Undo = u.seal(trail, &l)
	if text := l.encode(); len(text) <= maxLineBytes/2 {
		return text
	}
	stored := display{toJSON: showBase64} // The JSON form of a value has no limit, but its stored form has.
	l.Old, l.New = stored.show(change.Old), stored.show(change.New)
	l.Undo = u.seal(trail, &l)
	return l.encode()
}

// countTables returns how often each table occurs, in the order of the first occurrences.
func countTables(tables []string) (counts []tableCount) {
	for _, table := range tables {
		i := slices.IndexFunc(counts, func(c tableCount) bool { return c.Table == table })
		if i < 0 {
			i = len(counts)
			counts = append(counts, tableCount{Table: table})
		}
		counts[i].Changes++
	}
	return counts
}

func (l *line) encode() []byte {
	encoded, _ := json.Marshal(l) // Old and New are valid JSON.
	return append(escape(encoded), '\n')
}

// htmlEscapes has the escapes of encoding/json that would hide a character from grep.
var htmlEscapes = map[string]byte{`\u003c`: '<', `\u003e`: '>', `\u0026`: '&'}

// escape makes compact JSON fit for a terminal and for grep. It escapes what is not printable, and reverses the escapes
// for HTML. Each byte that is not UTF-8 becomes U+FFFD, as it does when encoding/json reads it.
func escape(document []byte) []byte {
	const escapeBytes = len(`\u0000`)
	text := make([]byte, 0, len(document)+1)
	for len(document) > 0 {
		r, size := utf8.DecodeRune(document)
		switch {
		case r == '\\':
			if plain, found := htmlEscapes[string(document[:min(escapeBytes, len(document))])]; found {
				text, size = append(text, plain), escapeBytes
			} else {
				size = 2 // The second character may be a backslash too.
				text = append(text, document[:size]...)
			}
		case strconv.IsPrint(r):
			text = utf8.AppendRune(text, r)
		default:
			for _, unit := range utf16.AppendRune(nil, r) {
				text = fmt.Appendf(text, `\u%04x`, unit)
			}
		}
		document = document[size:]
	}
	return text
}

// display shows the values of one table without their Go type.
type display struct {
	record *topology.Table
	// toJSON fails if a value does not fit the record.
	toJSON func(stored []byte) ([]byte, error)
}

func newDisplay(record *topology.Table) display {
	d := display{record: record, toJSON: showBytes}
	if typed, ok := codec.PlainForRecord[string](record.Format); ok {
		d.toJSON = showPlain(typed)
	} else if typed, ok := codec.PlainForRecord[[]byte](record.Format); ok {
		d.toJSON = showPlain(typed)
	} else if recorded, ok := codec.ForRecord(record.Format); ok {
		d.toJSON = func(stored []byte) ([]byte, error) {
			if document, err := recorded.ToJSON(stored); err == nil {
				return document, nil
			}
			return json.Marshal(recorded.ToText(stored)) // For example, JSON has no NaN.
		}
	}
	return d
}

// show returns the JSON form of a row's value, which is null for an absent row.
func (d display) show(entry *tablebackup.Entry) json.RawMessage {
	if entry == nil {
		return json.RawMessage("null")
	}
	document, err := d.toJSON(entry.Value)
	if err != nil || !json.Valid(document) {
		document, _ = showBytes(entry.Value) // It never fails.
	}
	return document
}

func showPlain[V string | []byte](typed *codec.Typed[V]) func([]byte) ([]byte, error) {
	return func(stored []byte) ([]byte, error) {
		value, err := typed.Decode(stored)
		if err != nil {
			return nil, err
		}
		return showBytes([]byte(value))
	}
}

// showBytes returns a JSON string for UTF-8, and otherwise an object with the member "base64".
func showBytes(content []byte) ([]byte, error) {
	if utf8.Valid(content) {
		return json.Marshal(string(content))
	}
	return showBase64(content)
}

func showBase64(content []byte) ([]byte, error) {
	return json.Marshal(map[string][]byte{"base64": content})
}

// rowID identifies a row.
type rowID struct{ table, key string }

// transactionID identifies the changes that one write has made to keys with one hash tag.
type transactionID struct {
	revision uint64
	tag      string
	// alone is set if the change of that row is a transaction of its own, although others may share its revision.
	alone rowID
}

// transactionOf returns the transaction of a row's change.
func transactionOf(row rowID, revision uint64, isAlone bool) transactionID {
	tag, _ := ring.HashTag(row.key)
	id := transactionID{revision: revision, tag: tag}
	if isAlone {
		id.alone = row
	}
	return id
}

// String returns the field "transaction" of a line.
func (id transactionID) String() string {
	if id.alone != (rowID{}) {
		return fmt.Sprintf("%d/%s/%s", id.revision, id.alone.table, id.alone.key)
	}
	return fmt.Sprintf("%d/%s", id.revision, id.tag)
}
