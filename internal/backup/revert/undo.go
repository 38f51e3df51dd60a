package revert

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/fxamacker/cbor/v2"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

// The field "undo" of a line has one byte with its version, an undo in CBOR, and a checksum. In trailVersion, a Trail
// in CBOR follows the undo.
const (
	plainVersion  = 1
	trailVersion  = 2
	checksumBytes = 8
)

// undo has all that a revert needs to know of a change. The other fields of a line cannot serve, because they show
// values without their encoding, and jq rounds their numbers.
type undo struct {
	_         struct{} `cbor:",toarray"`
	ClusterID string
	Table     string
	// FormatID is topology.Table.FormatID.
	FormatID uint32
	Key      []byte
	// Previous is the Revision of the row's previous change, or 0 if that is unknown.
	Revision, Previous uint64
	IsExpiry           bool
	// Old is nil if the row was absent.
	Old *oldRow
	// NewHash is the tablebackup.HashValue of the new value, or "" if the row became absent.
	NewHash string
	// Transaction counts the changes of the whole transaction.
	Transaction []tableCount
}

// oldRow has the fields of tablebackup.RowContent. It is a type of its own, because lines outlast a release.
type oldRow struct {
	_              struct{} `cbor:",toarray"`
	Value          []byte
	TTL, Remaining time.Duration
	Deadline       int64
	InheritsTTL    bool
}

type tableCount struct {
	_       struct{} `cbor:",toarray"`
	Table   string
	Changes int
}

func (u *undo) row() rowID { return rowID{table: u.Table, key: string(u.Key)} }

// op returns the field "op" of a line.
func (u *undo) op() string {
	switch {
	case u.IsExpiry:
		return "expire"
	case u.NewHash == "":
		return "delete"
	case u.Old == nil:
		return "create"
	}
	return "update"
}

// seal returns the field "undo" for a line whose other fields are set. The trail may be nil.
func (u *undo) seal(trail *Trail, l *line) []byte {
	encoded, _ := cbor.Marshal(u) // Both types always have a CBOR form.
	sealed := append([]byte{plainVersion}, encoded...)
	if trail != nil {
		encoded, _ = cbor.Marshal(trail)
		sealed[0] = trailVersion
		sealed = append(sealed, encoded...)
	}
	return append(sealed, checksum(sealed, l)...)
}

// unseal reverses seal.
func unseal(l *line) (u undo, _ *Trail, _ error) {
	if len(l.Undo) <= checksumBytes {
		return u, nil, errors.New(`the field "undo" is missing: keep whole lines, as grep and jq 'select(...)' do`)
	}
	sealed, sum := l.Undo[:len(l.Undo)-checksumBytes], l.Undo[len(l.Undo)-checksumBytes:]
	versions := version.Range{Min: plainVersion, Max: trailVersion}
	if err := versions.Check("the line has format version", int(sealed[0])); err != nil {
		return u, nil, err
	}
	u, trail, err := decodeUndo(l)
	if err != nil || !bytes.Equal(sum, checksum(sealed, l)) {
		return u, nil, errors.New("the line was edited, damaged or saved in another encoding than UTF-8, and a " +
			"revert can only write the original old value: list the change again, or write another value with " +
			`"clusterkit table put"`)
	}
	return u, trail, nil
}

// decodeUndo is unseal for a line that has already passed it.
func decodeUndo(l *line) (u undo, trail *Trail, _ error) {
	rest, err := cbor.UnmarshalFirst(l.Undo[1:len(l.Undo)-checksumBytes], &u)
	if err == nil && l.Undo[0] == trailVersion {
		err = cbor.Unmarshal(rest, &trail)
	}
	return u, trail, err
}

// checksum covers the start of the field "undo", and the fields that an operator might edit in the hope of changing
// the revert. It stays the same when jq rewrites a line.
func checksum(sealed []byte, l *line) []byte {
	shown, _ := json.Marshal([]any{l.Table, l.Key, l.KeyBase64, l.Op, normalize(l.Old), normalize(l.New)})
	sum := sha256.Sum256(slices.Concat(sealed, shown))
	return sum[:checksumBytes]
}

// normalize returns the generic value of a document as jq sees it. A missing document counts as null.
func normalize(document json.RawMessage) (value any) {
	if !bytes.ContainsRune(document, '\\') && bytes.HasPrefix(document, []byte(`"`)) && utf8.Valid(document) {
		return string(bytes.Trim(bytes.TrimSpace(document), `"`)) // A decoder costs several times as much.
	}
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	_ = decoder.Decode(&value) // The document is valid or empty.
	return roundNumbers(value)
}

// roundNumbers replaces each number in a generic value with the nearest finite float64.
func roundNumbers(value any) any {
	switch value := value.(type) {
	case json.Number:
		number, _ := value.Float64() // A number that is too large becomes infinite.
		if number == 0 {
			return 0 // Some tools drop the sign of -0.
		}
		return max(-math.MaxFloat64, min(number, math.MaxFloat64))
	case []any:
		for i := range value {
			value[i] = roundNumbers(value[i])
		}
	case map[string]any:
		for name := range value {
			value[name] = roundNumbers(value[name])
		}
	}
	return value
}
