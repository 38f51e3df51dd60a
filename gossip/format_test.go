package gossip

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

func TestMeta_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	meta, err := encodeMeta(nodeMeta{NodeID: "node-1", Raft: "10.0.0.1:9001", HTTP: "10.0.0.1:8080"})
	if err != nil {
		t.Fatal(err)
	}
	name := memberName("u-1", 7)
	golden.Binary(t, "testdata/v1-member.golden", []byte(name), meta)

	extended := bytes.Replace(meta, []byte("{"), []byte(`{"later":1,`), 1)
	if got, err := decodeMember(name, "10.0.0.1:10001", extended); got.NodeID != "node-1" || err != nil {
		t.Errorf("with an unknown field: got %+v, %v", got, err)
	}
	meta[0]++
	_, err = decodeMember(name, "10.0.0.1:10001", meta)
	if !errors.Is(err, version.ErrIncompatible) || !strings.Contains(err.Error(), "version 2, but ClusterKit") {
		t.Errorf("got %v, want ErrIncompatible with both versions", err)
	}
}

func TestHello_OffersAnUrgentByte(t *testing.T) {
	t.Parallel()
	var encoded bytes.Buffer
	if err := writeHello(&encoded, hello{UUID: "u-1", Incarnation: 7, Urgent: true, gotUrgent: true}); err != nil {
		t.Fatal(err)
	}
	golden.Binary(t, "testdata/v18-hello-urgent.golden", encoded.Bytes())
	if got, err := readHello(&encoded); !got.Urgent || got.gotUrgent || err != nil {
		t.Errorf("got %+v, %v; want the offer, and no proof that the sender has claimed", got, err)
	}
}

func TestHello_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	want := hello{UUID: "u-1", Incarnation: 7, Want: "u-2", Probe: true, Local: "10.0.0.1:1", Remote: "10.0.0.2:2"}
	var encoded bytes.Buffer
	if err := writeHello(&encoded, want); err != nil {
		t.Fatal(err)
	}
	golden.Binary(t, "testdata/v18-hello.golden", encoded.Bytes())
	if got, err := readHello(&encoded); got != want || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}
