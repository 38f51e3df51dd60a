package tablehttp

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// NewRecordedTable returns the handler for a table that the node does not declare. It shows values by the record.
// Unless the values are strings or byte slices, it refers a PUT to declaringNodes.
// db must be a result of rawtable.NewRemoteDB.
func NewRecordedTable(db *rawtable.DB, record *topology.Table, declaringNodes []string) *Table {
	return newRecordedTable(openRecorded(db, record), record, declaringNodes)
}

func newRecordedTable(raw *rawtable.Table, record *topology.Table, declaringNodes []string) *Table {
	if typed, ok := codec.PlainForRecord[string](record.Format); ok {
		return NewTable(raw, rawtable.Values[string]{Table: record.Name, Codec: typed})
	}
	if typed, ok := codec.PlainForRecord[[]byte](record.Format); ok {
		return NewTable(raw, rawtable.Values[[]byte]{Table: record.Name, Codec: typed})
	}
	recorded, isConvertible := codec.ForRecord(record.Format)
	t := &Table{raw: raw, valueType: valueType[[]byte]()}
	if isConvertible {
		t.valueType = valueType[any]()
	}
	t.decode = func(_ string, stored []byte) (jsonValue, error) {
		if isConvertible {
			return recordedValue{opaqueValue: opaqueValue{stored}, codec: recorded}, nil
		}
		return opaqueValue{stored}, nil
	}
	t.encodeJSON = func(key string, _ bool, _, _ []byte) ([]byte, error) {
		return nil, needsType(record.Name, key, declaringNodes)
	}
	return t
}

// needsType returns the error of a write that this node cannot convert. It says where the write can succeed.
func needsType(table, key string, declaringNodes []string) error {
	err := fmt.Errorf("replica: write key %q of table %q: %w", key, table, codec.ErrNeedsType)
	if len(declaringNodes) == 0 {
		return fmt.Errorf("%w: no node declares the table, so write from a program with replica.Dial", err)
	}
	return fmt.Errorf("%w: send the request to a node that declares the table: %s",
		err, strings.Join(declaringNodes, ", "))
}

// openRecorded returns a table whose calls fail if its format no longer fits the record.
func openRecorded(db *rawtable.DB, record *topology.Table) *rawtable.Table {
	return db.RemoteTable(record.Name, 0, func(schema []byte) error { return checkRecord(record.Format, schema) })
}

// checkRecord compares this node's record of a table with that of a primary, which may be newer.
func checkRecord(local topology.TableFormat, schema []byte) error {
	var current topology.TableFormat
	if err := json.Unmarshal(schema, &current); err != nil {
		return fmt.Errorf("the table's schema is invalid: %w", err)
	}
	if current.Codec != local.Codec || local.CheckReader(current) != nil {
		return fmt.Errorf("%w: the table's format has just changed: repeat the request", tableerr.ErrUnavailable)
	}
	return nil
}

// opaqueValue is a value that only a program with its Go type can convert. Its JSON form is that of the stored bytes.
type opaqueValue struct{ stored []byte }

func (v opaqueValue) toJSON() ([]byte, error) { return json.Marshal(append([]byte{}, v.stored...)) }

func (v opaqueValue) appendJSON(b []byte) ([]byte, error) { return appendBase64(b, v.stored), nil }

func (v opaqueValue) toText() string { return strconv.Quote(string(v.stored)) }

func (opaqueValue) isShownWhole() bool { return true }

func (opaqueValue) asString() string { return "" }

// recordedValue is a value in CBOR or JSON, which the record can show.
type recordedValue struct {
	opaqueValue
	codec codec.Recorded
}

func (v recordedValue) toJSON() ([]byte, error) { return v.codec.ToJSON(v.stored) }

func (v recordedValue) appendJSON(b []byte) ([]byte, error) {
	document, err := v.toJSON()
	return append(b, document...), err
}

func (v recordedValue) toText() string { return v.codec.ToText(v.stored) }
