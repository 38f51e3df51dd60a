package scrub

import (
	"context"
	"net"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/scrub/schedule"
)

// scriptedHost knows one partition. Its peers send response, and close the stream.
type scriptedHost struct {
	attach.Host
	response string
}

func (scriptedHost) ID() string { return "local" }

func (scriptedHost) Topology() *topology.Topology {
	return &topology.Topology{Partitions: []*topology.Partition{{}}}
}

func (h scriptedHost) DialStream(ctx context.Context, _, _ string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		stream := netutil.OpenJSONStream(ctx, server, streamLimits)
		defer stream.Close()
		if stream.Receive(&schedule.Task{}) == nil {
			_, _ = server.Write([]byte(h.response + "\n"))
		}
	}()
	return client, nil
}

func TestRunTaskOn_SucceedsOnlyIfTheWholePartitionWasChecked(t *testing.T) {
	for response, want := range map[string]bool{
		`{"done":true,"partitions":1}`: true,
		`{"done":true,"partitions":2}`: false,
		`{"done":true,"error":"down"}`: false,
		`{"bytes":1}`:                  false,
	} {
		s := New(Config{Host: scriptedHost{response: response}, BytesPerSecond: 1})
		if err := s.runTaskOn(t.Context(), "remote", schedule.Task{}, func(update) {}); (err == nil) != want {
			t.Errorf("%s: got %v, want success: %v", response, err, want)
		}
	}
}
