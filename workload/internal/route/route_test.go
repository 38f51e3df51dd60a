package route

import (
	"bufio"
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

var rooms = topology.Workload{Kind: topology.WorkloadRoute, Name: "rooms"}

// observe returns the view of a healthy node in a cluster of the nodes a, b and c.
func observe(self, primary string, version uint64) observation {
	t := &topology.Topology{Version: version}
	p := &topology.Partition{Primary: primary}
	for _, id := range []string{"a", "b", "c"} {
		t.Nodes = append(t.Nodes, &topology.Node{ID: id, Workloads: []topology.Workload{rooms}})
		p.Replicas = append(p.Replicas, topology.Replica{Node: id, State: topology.ReplicaInSync})
	}
	return observation{self: self, topology: t, partition: p, hasLease: true}
}

func TestNextHop(t *testing.T) {
	tests := map[string]struct {
		change func(*observation)
		want   error
	}{
		"healthy":     {func(*observation) {}, nil},
		"no topology": {func(o *observation) { o.topology = nil }, errBehind},
		"no lease":    {func(o *observation) { o.hasLease = false }, errNoLease},
		"offline":     {func(o *observation) { o.partition.Primary = "" }, errNoPrimary},
		"undeclared":  {func(o *observation) { o.topology.Node("b").Workloads = nil }, errUndeclared},
		"revoked": {func(o *observation) {
			o.partition.Move = &topology.Move{Stage: topology.StageRevoke}
		}, errNoPrimary},
		"releasing": {func(o *observation) {
			o.partition.Move = &topology.Move{Stage: topology.StageRelease}
		}, nil},
		"stopping": {func(o *observation) {
			o.hasLease = false
			o.stopping = true
		}, nil},
		"stopping with the only replica": {func(o *observation) {
			o.stopping = true
			o.partition = &topology.Partition{Primary: "a", Replicas: o.partition.Replicas[:1]}
		}, errStopping},
	}
	for name, test := range tests {
		o := observe("a", "b", 5)
		test.change(&o)
		if next, err := nextHop(o, rooms, 5); !errors.Is(err, test.want) || (err == nil && next.ID != "b") {
			t.Errorf("%s: got %v and %v, want the error %v", name, next, err, test.want)
		}
	}
}

// Each node has applied any prefix of a history of primaries, and catches up only when a request makes it wait.
func TestNextHop_NeverLoops(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := []string{"a", "b", "c"}
		primaries := rapid.SliceOfN(rapid.SampledFrom(nodes), 1, 8).Draw(t, "primaries")
		latest := uint64(len(primaries) - 1)
		applied := make(map[string]uint64)
		for _, id := range nodes {
			applied[id] = rapid.Uint64Range(0, latest).Draw(t, id)
		}
		at := "a"
		var version uint64
		for hops := 0; hops <= len(primaries); {
			next, err := nextHop(observe(at, primaries[applied[at]], applied[at]), rooms, version)
			switch {
			case err != nil:
				applied[at] = rapid.Uint64Range(applied[at]+1, latest).Draw(t, "caught up")
			case next.ID == at:
				return
			default:
				version = applied[at]
				at = next.ID
				hops++
			}
		}
		t.Fatal("the request has more hops than the partition has had primaries")
	})
}

func TestEnvelope_RoundTrips(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := httptest.NewRequest("GET", "/?a=1", nil)
		in.Header.Set("User-Agent", "test")
		in.URL.Path = rapid.String().Draw(t, "path")
		in.Pattern = "GET /rooms/{room}/{$}"
		in.SetPathValue("room", rapid.String().Draw(t, "room"))
		sent := target{route: "rooms", key: string(rapid.SliceOfN(rapid.Byte(), 1, 50).Draw(t, "key")), version: 7}
		out := sealEnvelope(in.Context(), in, sent, nil)

		var wire bytes.Buffer
		if err := out.Write(&wire); err != nil {
			t.Fatal(err)
		}
		got, err := http.ReadRequest(bufio.NewReader(&wire))
		if err != nil {
			t.Fatal(err)
		}
		received, err := openEnvelope(got)
		if err != nil || received.to != sent {
			t.Fatalf("sent %+v, received %+v: %v", sent, received, err)
		}
		got = received.request
		if got.URL.Path != in.URL.Path || got.PathValue("room") != in.PathValue("room") ||
			!reflect.DeepEqual(got.Header, in.Header) {
			t.Fatalf("sent %+v, received %+v", in, got)
		}
	})
}

func TestEnvelope_RejectsMissingFields(t *testing.T) {
	for _, envelope := range []string{"", "key=a", "version=1", "key=a&version=1&length=x"} {
		r := httptest.NewRequest("GET", "/route/", nil)
		r.Header.Set(envelopeHeader, envelope)
		if _, err := openEnvelope(r); !errors.Is(err, errMalformedEnvelope) {
			t.Errorf("%q: got %v", envelope, err)
		}
	}
}

func TestEnvelope_MatchesTheGoldenFile(t *testing.T) {
	golden.Constants(t, "testdata/v18-envelope.golden", "envelope.go", "")
}
