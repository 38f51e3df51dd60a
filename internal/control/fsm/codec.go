package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/topology"
)

// formatVersion is the first byte of every encoded entry and snapshot. Every released format must stay decodable;
// testdata/log has samples.
const formatVersion = 1

// MaxEntryBytes is the maximum size of an encoded entry. The largest possible plan, which places every partition of
// the largest cluster, fits within it.
const MaxEntryBytes = 64 << 20

// wireEntry is the JSON form of an Entry.
type wireEntry struct {
	ID       string        `json:"id,omitempty"`
	At       int64         `json:"at,omitempty"`
	Commands []wireCommand `json:"commands"`
}

type wireCommand struct {
	Kind string          `json:"kind"`
	Body json.RawMessage `json:"body"`
}

// EncodeEntry encodes e for the Raft log as a version byte followed by JSON. It fails if the ID is invalid, a command
// is nil, or the result would exceed MaxEntryBytes.
func EncodeEntry(e Entry) ([]byte, error) {
	if !textcheck.IsPrintable(e.ID, maxEntryIDBytes) {
		return nil, fmt.Errorf("topology: encode entry: ID %.80q: use at most %d printable bytes",
			e.ID, maxEntryIDBytes)
	}
	wire := wireEntry{ID: e.ID, At: e.At, Commands: make([]wireCommand, len(e.Commands))}
	for i, c := range e.Commands {
		if c == nil {
			return nil, fmt.Errorf("topology: encode entry: command %d is nil", i)
		}
		kind := kindsByType[reflect.TypeOf(c)]
		body, err := json.Marshal(c)
		if err != nil {
			return nil, fmt.Errorf("topology: encode %s: %w", kind, err)
		}
		wire.Commands[i] = wireCommand{Kind: kind, Body: body}
	}
	b, err := json.Marshal(wire)
	if err != nil {
		return nil, fmt.Errorf("topology: encode entry: %w", err)
	}
	if len(b) >= MaxEntryBytes {
		return nil, fmt.Errorf("topology: encode entry: %d bytes, at most %d: split it", len(b)+1, MaxEntryBytes)
	}
	return append([]byte{formatVersion}, b...), nil
}

// DecodeEntry is the inverse of EncodeEntry. An unknown format version, command kind or field is an error. A node that
// skipped it would diverge from the other nodes.
func DecodeEntry(b []byte) (Entry, error) {
	var wire wireEntry
	if err := decodeVersioned(b, "entry", &wire); err != nil {
		return Entry{}, err
	}
	if !textcheck.IsPrintable(wire.ID, maxEntryIDBytes) {
		return Entry{}, fmt.Errorf("topology: decode entry: ID %.80q: at most %d printable bytes",
			wire.ID, maxEntryIDBytes)
	}
	e := Entry{ID: wire.ID, At: wire.At, Commands: make([]Command, len(wire.Commands))}
	for i, c := range wire.Commands {
		prototype, ok := commandsByKind[c.Kind]
		if !ok {
			return Entry{}, fmt.Errorf("topology: decode entry: unknown command kind %.80q: "+
				"upgrade this node", c.Kind)
		}
		command := reflect.New(reflect.TypeOf(prototype))
		if err := decodeStrict(c.Body, command.Interface()); err != nil {
			return Entry{}, fmt.Errorf("topology: decode %s: %w", c.Kind, err)
		}
		e.Commands[i] = command.Elem().Interface().(Command)
	}
	return e, nil
}

// commandsByKind maps the name of each command in the Raft log to its zero value. The names must never change.
var commandsByKind = map[string]Command{
	"found":           Bootstrap{},
	"register_node":   RegisterNode{},
	"tell_positions":  ReportPositions{},
	"fail_node":       FailNode{},
	"fail_nodes":      FailNodes{},
	"place":           Place{},
	"move_start":      MoveStart{},
	"move_settle":     MoveSettle{},
	"move_abort":      MoveAbort{},
	"ack":             Ack{},
	"set_intent":      SetIntent{},
	"set_weight":      SetWeight{},
	"expect_restart":  ExpectRestart{},
	"remove_node":     RemoveNode{},
	"set_flapping":    SetFlapping{},
	"pause_moves":     PauseMoves{},
	"resume_moves":    ResumeMoves{},
	"reset_replica":   ResetReplica{},
	"mark_replica":    MarkReplica{},
	"end_rebalance":   EndRebalance{},
	"configure":       Configure{},
	"split":           Split{},
	"put_data":        PutData{},
	"delete_data":     DeleteData{},
	"promote_replica": PromoteReplica{},

	"report_impairment": ReportImpairment{},
}

// kindsByType is the inverse of commandsByKind.
var kindsByType = func() map[reflect.Type]string {
	kindsByType := make(map[reflect.Type]string, len(commandsByKind))
	for kind, c := range commandsByKind {
		kindsByType[reflect.TypeOf(c)] = kind
	}
	return kindsByType
}()

// wireSnapshot is the JSON form of a snapshot: the fields of the topology, followed by its receipts.
type wireSnapshot struct {
	topology.Topology
	Receipts []Receipt `json:"receipts"`
}

// EncodeSnapshot encodes t for a Raft snapshot as a version byte followed by JSON.
func EncodeSnapshot(t *topology.Topology) ([]byte, error) {
	b, err := json.Marshal(wireSnapshot{*t, receiptsOf(t)})
	if err != nil {
		return nil, fmt.Errorf("topology: encode snapshot: %w", err)
	}
	return append([]byte{formatVersion}, b...), nil
}

// DecodeSnapshot is the inverse of EncodeSnapshot. It fails if the decoded topology does not pass Check.
func DecodeSnapshot(b []byte) (*topology.Topology, error) {
	var wire wireSnapshot
	if err := decodeVersioned(b, "snapshot", &wire); err != nil {
		return nil, err
	}
	t := &wire.Topology
	setReceipts(t, wire.Receipts)
	if t.Bootstrapped() && t.InitialPartitions == 0 && t.Buckets == 0 {
		deriveBuckets(t)
	}
	if err := Check(t); err != nil {
		return nil, fmt.Errorf("topology: decode snapshot: %w", err)
	}
	return t, nil
}

// decodeVersioned checks the version byte and decodes the JSON after it into v. what names the value in errors.
func decodeVersioned(b []byte, what string, v any) error {
	if len(b) == 0 {
		return fmt.Errorf("topology: decode %s: no bytes", what)
	}
	if b[0] != formatVersion {
		return fmt.Errorf("topology: decode %s: format version %d, but this node supports %d: upgrade it",
			what, b[0], formatVersion)
	}
	if err := decodeStrict(b[1:], v); err != nil {
		return fmt.Errorf("topology: decode %s: %w", what, err)
	}
	return nil
}

// decodeStrict decodes JSON, and rejects unknown fields and trailing bytes.
func decodeStrict(b []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return err
	}
	if _, err := dec.Token(); err != io.EOF {
		return errors.New("trailing bytes after the value")
	}
	return nil
}
