package gossip

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestMeta_RoundTrip(t *testing.T) {
	t.Parallel()
	b, err := encodeMeta(nodeMeta{NodeID: "node-1", Raft: "10.0.0.1:9001", HTTP: "10.0.0.1:8080"})
	if err != nil {
		t.Fatal(err)
	}
	got, err := decodeMember(memberName("u-1", 7), "10.0.0.1:10001", b)
	want := topology.Member{
		NodeID: "node-1", UUID: "u-1", Incarnation: 7, State: topology.MemberAlive,
		GossipAddr: "10.0.0.1:10001", RaftAddr: "10.0.0.1:9001", HTTPAddr: "10.0.0.1:8080",
	}
	if err != nil || got != want {
		t.Errorf("decodeMember = %+v, %v; want %+v", got, err, want)
	}
}

func TestMeta_RejectsOversized(t *testing.T) {
	t.Parallel()
	if _, err := encodeMeta(nodeMeta{NodeID: strings.Repeat("x", maxMetaBytes)}); err == nil {
		t.Error("encodeMeta accepted oversized metadata")
	}
}

func TestMeta_CarriesALoopbackServerIfItFits(t *testing.T) {
	t.Parallel()
	for hostBytes, want := range map[int]bool{10: true, 239: false} {
		addr := strings.Repeat("h", hostBytes) + ":1"
		b, err := encodeMeta(nodeMeta{NodeID: "node-1", Raft: addr, HTTP: addr, HasLoopbackServer: true})
		if err != nil {
			t.Fatal(err)
		}
		got, err := decodeMember(memberName("u-1", 7), "10.0.0.1:10001", b)
		if err != nil || got.HasLoopbackServer != want {
			t.Errorf("with hosts of %d bytes: got %t, %v; want %t", hostBytes, got.HasLoopbackServer, err, want)
		}
	}
}

func TestMeta_CarriesTheBuildIfItFits(t *testing.T) {
	t.Parallel()
	build := strings.Repeat("x", 128)
	for hostBytes, want := range map[int]string{10: build, 220: ""} {
		addr := strings.Repeat("h", hostBytes) + ":1"
		b, err := encodeMeta(nodeMeta{NodeID: "node-1", Raft: addr, HTTP: addr, Build: build})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := decodeMember(memberName("u-1", 7), "10.0.0.1:10001", b); err != nil || got.Build != want {
			t.Errorf("with hosts of %d bytes: got %q, %v; want %q", hostBytes, got.Build, err, want)
		}
	}
}
