package topology

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
)

// logVersion is the first byte of an encoded entry, and of a snapshot. Bytes
// of every version that was ever released decode for ever (testdata/log).
const logVersion = 1

// MaxEntryBytes bounds an encoded entry: the largest plan there is (every
// partition of the largest cluster placed at once) stays below it.
const MaxEntryBytes = 64 << 20

// wireEntry is the log form of an Entry.
type wireEntry struct {
	ID       string        `json:"id,omitempty"`
	At       int64         `json:"at,omitempty"`
	Commands []wireCommand `json:"commands"`
}

type wireCommand struct {
	Kind string          `json:"kind"`
	Body json.RawMessage `json:"body"`
}

// EncodeEntry returns the log form of the entry: a version byte, then JSON.
func EncodeEntry(e Entry) ([]byte, error) {
	if !printable(e.ID, maxEntryIDBytes) {
		return nil, fmt.Errorf("topology: encode entry: ID %.80q: use at most %d printable bytes",
			e.ID, maxEntryIDBytes)
	}
	w := wireEntry{ID: e.ID, At: e.At, Commands: make([]wireCommand, len(e.Commands))}
	for i, c := range e.Commands {
		if c == nil {
			return nil, fmt.Errorf("topology: encode entry: command %d is nil", i)
		}
		kind := kinds[reflect.TypeOf(c)]
		body, err := json.Marshal(c)
		if err != nil {
			return nil, fmt.Errorf("topology: encode %s: %w", kind, err)
		}
		w.Commands[i] = wireCommand{Kind: kind, Body: body}
	}
	b, err := json.Marshal(w)
	if err != nil {
		return nil, fmt.Errorf("topology: encode entry: %w", err)
	}
	if len(b) >= MaxEntryBytes {
		return nil, fmt.Errorf("topology: encode entry: %d bytes, at most %d: split it", len(b)+1, MaxEntryBytes)
	}
	return append([]byte{logVersion}, b...), nil
}

// DecodeEntry is the inverse of EncodeEntry. An unknown version, kind or
// field is an error, never skipped: a node that cannot apply what the others
// apply must stop.
func DecodeEntry(b []byte) (Entry, error) {
	var w wireEntry
	if err := decodeVersioned(b, "entry", &w); err != nil {
		return Entry{}, err
	}
	if !printable(w.ID, maxEntryIDBytes) {
		return Entry{}, fmt.Errorf("topology: decode entry: ID %.80q: at most %d printable bytes",
			w.ID, maxEntryIDBytes)
	}
	e := Entry{ID: w.ID, At: w.At, Commands: make([]Command, len(w.Commands))}
	for i, c := range w.Commands {
		empty, ok := commands[c.Kind]
		if !ok {
			return Entry{}, fmt.Errorf("topology: decode entry: unknown command kind %.80q: "+
				"this node's version is too old", c.Kind)
		}
		command := reflect.New(reflect.TypeOf(empty))
		if err := decodeStrict(c.Body, command.Interface()); err != nil {
			return Entry{}, fmt.Errorf("topology: decode %s: %w", c.Kind, err)
		}
		e.Commands[i] = command.Elem().Interface().(Command)
	}
	return e, nil
}

// commands are all there are, by their names in the log, which never change once released.
var commands = map[string]Command{
	"found":           Found{},
	"register_node":   RegisterNode{},
	"tell_positions":  TellPositions{},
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
}

var kinds = func() map[reflect.Type]string {
	kinds := make(map[reflect.Type]string, len(commands))
	for kind, c := range commands {
		kinds[reflect.TypeOf(c)] = kind
	}
	return kinds
}()

// snapshotForm is the log form of a whole topology: its fields by their tags, and the receipts.
type snapshotForm struct {
	Topology
	Receipts []Receipt `json:"receipts"`
}

// EncodeSnapshot returns the log form of the topology.
func EncodeSnapshot(t *Topology) ([]byte, error) {
	b, err := json.Marshal(snapshotForm{*t, t.receipts})
	if err != nil {
		return nil, fmt.Errorf("topology: encode snapshot: %w", err)
	}
	return append([]byte{logVersion}, b...), nil
}

// DecodeSnapshot is the inverse of EncodeSnapshot. The result has passed Check.
func DecodeSnapshot(b []byte) (*Topology, error) {
	var s snapshotForm
	if err := decodeVersioned(b, "snapshot", &s); err != nil {
		return nil, err
	}
	t := &s.Topology
	t.receipts = s.Receipts
	if err := t.Check(); err != nil {
		return nil, fmt.Errorf("topology: decode snapshot: %w", err)
	}
	return t, nil
}

func decodeVersioned(b []byte, what string, v any) error {
	if len(b) == 0 {
		return fmt.Errorf("topology: decode %s: no bytes", what)
	}
	if b[0] != logVersion {
		return fmt.Errorf("topology: decode %s: log form %d, this node knows %d: upgrade it", what, b[0], logVersion)
	}
	if err := decodeStrict(b[1:], v); err != nil {
		return fmt.Errorf("topology: decode %s: %w", what, err)
	}
	return nil
}

// decodeStrict refuses unknown fields and trailing bytes.
func decodeStrict(b []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return err
	}
	if _, err := dec.Token(); err != io.EOF {
		return fmt.Errorf("bytes after the value")
	}
	return nil
}
