package state

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
)

// protocolPrefix and the name of a state form its stream protocol. The number is the version of the messages. Each
// has a header, in little-endian order, which the bytes of a checkpoint or the text of an error may follow.
const protocolPrefix = "clusterkit.state.1/"

// MaxNameBytes is what the name of a protocol leaves for that of a state.
const MaxNameBytes = 64 - len(protocolPrefix)

type header struct {
	Kind              kind
	IsFinal, IsClosed bool
	// Partition is the subject of a request. The receiver first waits for the Topology version.
	Partition, Partitions             int32
	Topology, Epoch, Changes, Primary uint64
	Process                           uint64
	UnsavedEpoch, UnsavedChanges      uint64
}

type kind byte

const (
	kindDescribe kind = iota + 1 // asks for the summary of the shard; both nodes tell their unsaved version
	kindFetch                    // asks for a checkpoint, which has the zero version if the shard is empty
	kindStore                    // brings a checkpoint
	kindOK
	kindFailed
	kindCannotSave // the node has a value, but its Save fails
)

var (
	errCannotSave = errors.New("it cannot save its value")
	errNoReplica  = errors.New("it has no replica of the partition")
)

func encode(k kind, partition int, topologyVersion uint64, c *checkpoint) exchange.Message {
	h := header{Kind: k, Partition: int32(partition), Topology: topologyVersion} //#nosec G115 -- an index
	if c == nil {
		c = new(checkpoint)
	}
	h.Partitions = int32(c.partitions) //#nosec G115 -- at most topology.MaxPartitions
	h.IsFinal, h.Epoch, h.Changes = c.isFinal, c.version.epoch, c.version.changes
	h.IsClosed, h.Primary, h.Process = c.isClosed, c.primary, c.process
	h.UnsavedEpoch, h.UnsavedChanges = c.unsaved.epoch, c.unsaved.changes
	first, _ := binary.Append(nil, binary.LittleEndian, h) // The size is fixed.
	return slices.Concat([][]byte{first}, c.pieces)
}

func decode(m exchange.Message) (h header, _ *checkpoint, _ error) {
	size, err := binary.Decode(m[0], binary.LittleEndian, &h)
	if err != nil || h.Partition < 0 || h.Partitions < 0 {
		return h, nil, errors.New("the message is malformed")
	}
	c := &checkpoint{summary: summary{
		version: version{epoch: h.Epoch, changes: h.Changes}, isFinal: h.IsFinal, partitions: int(h.Partitions),
		isClosed: h.IsClosed, primary: h.Primary, process: h.Process,
	}}
	c.unsaved = version{epoch: h.UnsavedEpoch, changes: h.UnsavedChanges}
	if c.pieces = m[1:]; len(m[0]) > size {
		c.pieces = slices.Concat([][]byte{m[0][size:]}, m[1:])
	}
	return h, c, nil
}

// ask sends a request about a partition to another node, and returns the checkpoint in its response.
func (s *Store[T]) ask(ctx context.Context, nodeID string, k kind, partition int, c *checkpoint) (*checkpoint, error) {
	request := encode(k, partition, s.config.Ownership.Topology().Version, c)
	response, err := s.courier.Call(ctx, nodeID, partition, request)
	var h header
	if err == nil {
		h, c, err = decode(response)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("state %q on %s: %w", s.name, nodeID, err)
	case h.Kind == kindCannotSave:
		return nil, fmt.Errorf("%s: %w: %s", nodeID, errCannotSave, slices.Concat(c.pieces...))
	case h.Kind != kindOK:
		return nil, fmt.Errorf("state %q on %s: %s", s.name, nodeID, slices.Concat(c.pieces...))
	}
	return c, nil
}

// serve responds to a request of another node.
func (s *Store[T]) serve(ctx context.Context, request exchange.Message) exchange.Message {
	h, c, err := decode(request)
	if err == nil {
		err = s.config.Ownership.WaitVersion(ctx, h.Topology)
	}
	if err == nil && int(h.Partition) >= len(s.config.Ownership.Topology().Partitions) {
		err = errNoReplica
	}
	if err != nil {
		return failure(kindFailed, err)
	}
	sh := s.shard(int(h.Partition))
	switch h.Kind {
	case kindDescribe:
		own, _ := sh.describe()
		return encode(kindOK, 0, 0, &checkpoint{summary: own, unsaved: sh.noteUnsaved(c.unsaved)})
	case kindFetch:
		if c, err = s.snapshot(ctx, sh); err != nil && ctx.Err() == nil {
			return failure(kindCannotSave, err)
		} else if err != nil {
			return failure(kindFailed, err)
		}
		return encode(kindOK, 0, 0, c)
	case kindStore:
		if !s.accept(sh, c) {
			return failure(kindFailed, errNoReplica)
		}
		return encode(kindOK, 0, 0, nil)
	default:
		return failure(kindFailed, fmt.Errorf("the request has the unknown kind %d", h.Kind))
	}
}

// accept passes a checkpoint to a shard. It returns false if the node has no replica, because nothing would free it.
func (s *Store[T]) accept(sh *shard[T], c *checkpoint) bool {
	return sh.accept(c, func() bool {
		return s.config.Ownership.Topology().Partitions[sh.index].Replica(s.config.NodeID) != nil
	})
}

func failure(k kind, err error) exchange.Message {
	const maxTextBytes = 4 << 10
	text := []byte(err.Error())
	return encode(k, 0, 0, &checkpoint{pieces: [][]byte{text[:min(len(text), maxTextBytes)]}})
}
