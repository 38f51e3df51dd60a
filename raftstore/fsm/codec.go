package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// An encoded entry or snapshot is one byte with the cluster version at which it was written, followed by a body in the
// format of that version. Every released format must stay decodable, because a log keeps its older entries;
// testdata/log has samples.

// An encoding converts between JSON and the body of an entry or snapshot.
type encoding struct {
	pack, unpack func([]byte) ([]byte, error)
}

// encodings has an element for each cluster version whose bodies are not plain JSON.
var encodings = map[int]encoding{}

// ClusterVersionOf returns the cluster version at which an entry or snapshot was encoded, or 0 if b is empty.
func ClusterVersionOf(b []byte) int {
	if len(b) == 0 {
		return 0
	}
	return int(b[0])
}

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

// EncodeEntry encodes e in the format of the first cluster version, which every release can decode. A node sends its
// proposals to the leader in this format, because it may not know the cluster's version.
func EncodeEntry(e Entry) ([]byte, error) { return EncodeEntryAt(version.FirstCluster, e) }

// EncodeEntryAt encodes e for the Raft log of a cluster with the given version, which is 0 before the bootstrap.
// It fails if the ID is invalid, a command is nil or of no known kind, or the JSON would exceed MaxEntryBytes.
func EncodeEntryAt(clusterVersion int, e Entry) ([]byte, error) {
	if !textcheck.IsPrintable(e.ID, maxEntryIDBytes) {
		return nil, fmt.Errorf("fsm: encode entry: ID %.80q: use at most %d printable bytes",
			e.ID, maxEntryIDBytes)
	}
	wire := wireEntry{ID: e.ID, At: e.At, Commands: make([]wireCommand, len(e.Commands))}
	for i, c := range e.Commands {
		if c == nil {
			return nil, fmt.Errorf("fsm: encode entry: command %d is nil", i)
		}
		kind, ok := kindsByType[reflect.TypeOf(c)]
		if !ok {
			return nil, fmt.Errorf("fsm: encode entry: %T has no kind: add it to commandsByKind", c)
		}
		body, err := json.Marshal(c)
		if err != nil {
			return nil, fmt.Errorf("fsm: encode %s: %w", kind, err)
		}
		wire.Commands[i] = wireCommand{Kind: kind, Body: body}
	}
	b, err := json.Marshal(wire)
	if err != nil {
		return nil, fmt.Errorf("fsm: encode entry: %w", err)
	}
	if len(b) >= MaxEntryBytes {
		return nil, fmt.Errorf("fsm: encode entry: %d bytes, at most %d: split it", len(b)+1, MaxEntryBytes)
	}
	return encodeVersioned(max(clusterVersion, version.FirstCluster), "entry", b)
}

// DecodeEntry is the inverse of EncodeEntry. An unknown format version, command kind or field is an error. A node that
// skipped it would diverge from the other nodes.
func DecodeEntry(b []byte) (Entry, error) {
	var wire wireEntry
	if err := decodeVersioned(b, "entry", &wire); err != nil {
		return Entry{}, err
	}
	if !textcheck.IsPrintable(wire.ID, maxEntryIDBytes) {
		return Entry{}, fmt.Errorf("fsm: decode entry: ID %.80q: at most %d printable bytes",
			wire.ID, maxEntryIDBytes)
	}
	e := Entry{ID: wire.ID, At: wire.At, Commands: make([]Command, len(wire.Commands))}
	e.isVersion11 = ClusterVersionOf(b) == version.MigratedCluster
	for i, c := range wire.Commands {
		prototype, ok := commandsByKind[c.Kind]
		if !ok {
			return Entry{}, fmt.Errorf("fsm: decode entry: unknown command kind %.80q: "+
				"upgrade this node", c.Kind)
		}
		command := reflect.New(reflect.TypeOf(prototype))
		if err := decodeStrict(c.Body, command.Interface()); err != nil {
			return Entry{}, fmt.Errorf("fsm: decode %s: %w", c.Kind, err)
		}
		if begin, ok := command.Interface().(*BeginRestore); ok && e.isVersion11 {
			begin.Source = sourceFromVersion11(begin.Source)
		}
		e.Commands[i] = command.Elem().Interface().(Command)
	}
	return e, nil
}

// commandsByKind maps the name of each command in the Raft log to its zero value. The names must never change.
var commandsByKind = map[string]Command{
	"bootstrap":        Bootstrap{},
	"register_node":    RegisterNode{},
	"report_positions": ReportPositions{},
	"fail_node":        FailNode{},
	"fail_nodes":       FailNodes{},
	"place":            Place{},
	"move_start":       MoveStart{},
	"move_settle":      MoveSettle{},
	"move_abort":       MoveAbort{},
	"ack":              Ack{},
	"set_intent":       SetIntent{},
	"set_weight":       SetWeight{},
	"expect_restart":   ExpectRestart{},
	"remove_node":      RemoveNode{},
	"set_suspension":   SetSuspension{},
	"set_exclusion":    SetExclusion{},
	"pause_moves":      PauseMoves{},
	"resume_moves":     ResumeMoves{},
	"reset_replica":    ResetReplica{},
	"mark_replica":     MarkReplica{},
	"unpin":            Unpin{},
	"end_rebalance":    EndRebalance{},
	"configure":        Configure{},
	"split":            Split{},
	"put_data":         PutData{},
	"delete_data":      DeleteData{},
	"promote_replica":  PromoteReplica{},

	"set_follow_load":       SetFollowLoad{},
	"report_problems":       ReportProblems{},
	"report_impairment":     ReportImpairment{},
	"raise_cluster_version": RaiseClusterVersion{},
	"raise_tokens":          RaiseTokens{},
	"raise_offsets":         RaiseOffsets{},
	"rebuild_tables":        RebuildTables{},
	"mark_mismatch":         MarkMismatch{},
	"report_space":          ReportSpace{},
	"abandon_replicas":      AbandonReplicas{},
	"reassign_stateless":    ReassignStateless{},
	"end_straggler":         EndStraggler{},
	"report_damage":         ReportDamage{},
	"mark_falling_behind":   MarkFallingBehind{},
	"mark_lagging":          MarkLagging{},
	"alter_table":           AlterTable{},
	"drop_table":            DropTable{},
	"begin_restore":         BeginRestore{},
	"seal_restore":          SealRestore{},
	"unseal_restore":        UnsealRestore{},
	"publish_restore":       PublishRestore{},
	"discard_restore":       DiscardRestore{},
}

// kindsByType is the inverse of commandsByKind.
var kindsByType = func() map[reflect.Type]string {
	kindsByType := make(map[reflect.Type]string, len(commandsByKind))
	for kind, c := range commandsByKind {
		kindsByType[reflect.TypeOf(c)] = kind
	}
	return kindsByType
}()

// EncodeSnapshot encodes t for a Raft snapshot, in the format of its cluster version.
func EncodeSnapshot(t *topology.Topology) ([]byte, error) {
	b, err := json.Marshal(t)
	if err != nil {
		return nil, fmt.Errorf("fsm: encode snapshot: %w", err)
	}
	return encodeVersioned(orFirstVersion(t.ClusterVersion), "snapshot", b)
}

// DecodeSnapshot is the inverse of EncodeSnapshot. It fails if the decoded topology does not pass Check.
func DecodeSnapshot(b []byte) (*topology.Topology, error) {
	t := new(topology.Topology)
	if err := decodeVersioned(b, "snapshot", t); err != nil {
		return nil, err
	}
	if t.ClusterVersion == version.MigratedCluster && t.Restore != nil {
		t.Restore.Source = sourceFromVersion11(t.Restore.Source)
	}
	if err := Check(t); err != nil {
		return nil, fmt.Errorf("fsm: decode snapshot: %w", err)
	}
	if ClusterVersionOf(b) != orFirstVersion(t.ClusterVersion) {
		return nil, fmt.Errorf("fsm: decode snapshot: it has format version %d, but cluster version %d",
			ClusterVersionOf(b), t.ClusterVersion)
	}
	return t, nil
}

// encodeVersioned returns the version byte and the body for the given JSON. what names the value in errors.
func encodeVersioned(clusterVersion int, what string, body []byte) ([]byte, error) {
	if !version.IsReadable(clusterVersion) {
		return nil, OutcomeIncompatibleVersion.Errorf("fsm: encode %s: %s",
			what, version.ClusterRefusal("the cluster has version", clusterVersion))
	}
	if encoding, ok := encodings[clusterVersion]; ok {
		var err error
		if body, err = encoding.pack(body); err != nil {
			return nil, fmt.Errorf("fsm: encode %s: %w", what, err)
		}
	}
	return append([]byte{byte(clusterVersion)}, body...), nil //#nosec G115 -- the range was checked above
}

// decodeVersioned checks the version byte and decodes the body after it into v. what names the value in errors.
func decodeVersioned(b []byte, what string, v any) error {
	if len(b) == 0 {
		return fmt.Errorf("fsm: decode %s: no bytes", what)
	}
	clusterVersion, body := ClusterVersionOf(b), b[1:]
	if !version.IsReadable(clusterVersion) {
		return OutcomeIncompatibleVersion.Errorf("fsm: decode %s: %s",
			what, version.ClusterRefusal("it has format version", clusterVersion))
	}
	if encoding, ok := encodings[clusterVersion]; ok {
		var err error
		if body, err = encoding.unpack(body); err != nil {
			return fmt.Errorf("fsm: decode %s: %w", what, err)
		}
	}
	if err := decodeStrict(body, v); err != nil {
		return fmt.Errorf("fsm: decode %s: %w", what, err)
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
