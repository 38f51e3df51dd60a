package gossip

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// metaVersion is the first byte of a node's metadata. Nodes ignore JSON fields that they do not know, so a new
// field needs no new version.
const metaVersion = 1

// maxMetaBytes is memberlist's limit on node metadata.
const maxMetaBytes = 512

// maxNameBytes limits the length of a member name.
const maxNameBytes = 128

// nodeMeta is the metadata that a node advertises through memberlist. Its UUID and incarnation are in
// its member name.
type nodeMeta struct {
	NodeID string `json:"n"`
	Raft   string `json:"r"`
	HTTP   string `json:"h"`
	Build  string `json:"b,omitempty"`

	HasLoopbackServer bool `json:"l,omitempty"`
}

// encodeMeta omits the optional fields if they do not fit with the addresses, because a node works without them.
func encodeMeta(m nodeMeta) ([]byte, error) {
	b, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("gossip: encode metadata: %w", err)
	}
	if len(b)+1 > maxMetaBytes && (m.Build != "" || m.HasLoopbackServer) {
		m.Build, m.HasLoopbackServer = "", false
		return encodeMeta(m)
	}
	if len(b)+1 > maxMetaBytes {
		return nil, fmt.Errorf("gossip: metadata has %d bytes; the limit is %d: shorten NodeID, RaftAddr or HTTPAddr",
			len(b)+1, maxMetaBytes)
	}
	return append([]byte{metaVersion}, b...), nil
}

// decodeMember parses and validates a member name and its metadata. Both are untrusted network input.
func decodeMember(name, gossipAddr string, b []byte) (topology.Member, error) {
	uuid, incarnationText, ok := strings.Cut(name, ".")
	incarnation, err := strconv.ParseUint(incarnationText, 10, 64)
	if !ok || err != nil || uuid == "" || incarnation == 0 || len(name) > maxNameBytes {
		return topology.Member{}, fmt.Errorf("gossip: name %.40q is not uuid.incarnation", name)
	}
	if len(b) == 0 || len(b) > maxMetaBytes {
		return topology.Member{}, errors.New("gossip: metadata has an invalid size")
	}
	if err := version.Only(metaVersion).Check("the member's metadata has version", int(b[0])); err != nil {
		return topology.Member{}, fmt.Errorf("gossip: %w", err)
	}
	var m nodeMeta
	if err := json.Unmarshal(b[1:], &m); err != nil {
		return topology.Member{}, fmt.Errorf("gossip: metadata: %w", err)
	}
	for _, addr := range []string{m.Raft, m.HTTP} {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return topology.Member{}, fmt.Errorf("gossip: metadata: %w", err)
		}
	}
	// Reject a member that could not be registered in the topology.
	n := topology.Node{
		ID: m.NodeID, UUID: uuid, Incarnation: incarnation, IP: m.HTTP, RaftAddr: m.Raft, GossipAddr: gossipAddr,
	}
	if err := n.Validate(); err != nil {
		return topology.Member{}, fmt.Errorf("gossip: metadata: %w", err)
	}
	member := topology.MemberOf(&n)
	member.Build, member.HasLoopbackServer = m.Build, m.HasLoopbackServer
	return member, nil
}

// memberName returns the memberlist name of an incarnation. Each restart uses a new name, so it cannot
// conflict with memberlist's state for the previous one.
func memberName(uuid string, incarnation uint64) string {
	return uuid + "." + strconv.FormatUint(incarnation, 10)
}
