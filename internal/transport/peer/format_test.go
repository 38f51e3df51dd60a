package peer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

func TestPreamble_MatchesTheGoldenFiles(t *testing.T) {
	t.Parallel()
	port := &Port{tag: clusterTag("c-1")}
	member := NewMemberTag("orders", "node-1")
	messages := [][]byte{append(port.preamble(recallKind), member[:]...)}
	for kind := range 256 {
		if kindNames[Kind(kind)] != "" {
			messages = append(messages, port.preamble(Kind(kind)))
		}
	}
	messages = append(messages, append(port.preamble(warmKind), byte(Raft)))
	golden.Binary(t, "testdata/v18-preambles.golden", messages...)
}

func TestCalls_MatchTheGoldenFiles(t *testing.T) {
	t.Parallel()
	golden.Constants(t, "testdata/v18-methods.golden", "rpc.go", "method")
	golden.JSON(t, "testdata/v18-request.json", callRequest{Method: methodWait, Argument: []byte("70")})
	golden.JSON(t, "testdata/v18-response.json", callResponse{
		Result: []byte("7"), Error: &wireError{Kind: fsm.OutcomeUnavailable, Message: "text", Leader: "node-2"},
	})
	golden.JSON(t, "testdata/v18-proposal.json", proposal{Format: 3, Entry: []byte("{}")})
	golden.Constants(t, "testdata/v18-outcomes.golden", "../../../raftstore/fsm/outcome.go", "Outcome")
	golden.JSON(t, "testdata/v18-identity.json", Identity{
		NodeID: "node-1", UUID: "u-1", Incarnation: 7, GossipAddr: "10.0.0.1:10001",
		Splits: true, SplitObstacle: "no Prune", MinLease: time.Second, Stopping: true,
	})
	golden.JSON(t, "testdata/v18-crash.json",
		topology.CrashReport{UUID: "u-1", Incarnation: 7, Witness: "u-2", Link: 3})
	golden.JSON(t, "testdata/v18-result.json", fsm.Result{
		Index: 9, Outcomes: []fsm.Outcome{{}, {Kind: fsm.OutcomeInvalid, Reason: "no such node"}},
	})
	golden.Constants(t, "testdata/v18-compare.golden", "client.go", "method")
	golden.Constants(t, "testdata/v18-replaced.golden", "replaced.go", "method")
	golden.JSON(t, "testdata/v18-registration.json", Registration{Node: "node-3", Index: 9})
	golden.JSON(t, "testdata/v18-checksums.json", topology.Checksums{767: 1 << 63, 1030: 7})
	golden.JSON(t, "testdata/v18-serving.json", ServingRequest{Version: 9, Partitions: []int{0, 5}})
	golden.JSON(t, "testdata/v18-failover.json", failover.ID{Node: "node-3", Version: 9})
	golden.Constants(t, "testdata/v18-origins.golden", "../../status/failover/failover.go", "Origin")
	golden.JSON(t, "testdata/v18-timing.json", failover.Timing{
		MeasuredBy: "node-1", Origin: failover.OriginLastContact, Detected: 1, Committed: 2, Served: 3, IsServed: true,
	})
	golden.Constants(t, "testdata/v18-history.golden", "server.go", "method")
	golden.JSON(t, "testdata/v18-history.json", []failover.Failover{{
		Node: "node-3", Version: 9, Cause: "crash", At: time.Unix(1e9, 0).UTC(), PartitionCount: 1,
		MeasuredBy: "node-1", Origin: failover.OriginLastContact, Detected: 1, Committed: 2, Served: 3, IsServed: true,
		Partitions: []failover.Partition{{Index: 5, OldPrimary: "node-3", NewPrimary: "node-1"}},
		Elapsed:    5, Replicated: 4, IsReplicated: true,
	}})
	golden.JSON(t, "testdata/v18-load.json", load.Sample{
		Period: time.Second, PartitionCount: 16, Costs: map[int]float64{3: 40}, Latency: time.Millisecond,
		Active: time.Millisecond,
		Keys:   []load.Key{{Key: []byte("user:1"), Partition: 3, Load: 32}},
	})
	golden.JSON(t, "testdata/v18-load-summary.json", load.Summary{
		WindowSeconds: 60, RequestsPerSecond: 9, Imbalance: 2, BalanceBy: "load", BalancedBy: "count",
		Nodes:             []load.NodeLoad{{ID: "node-1", RequestsPerSecond: 9, ShareRatio: 2}},
		BusiestPartitions: []load.PartitionLoad{{ID: "partition-1", Primary: "node-1", RequestsPerSecond: 9}},
		PartitionRates:    []float64{0, 9},
		Limit: &load.Limit{
			Cause: load.CauseKey, Node: "node-1", Partition: "partition-1", RequestsPerSecond: 9, ShareRatio: 2,
			KeyFraction: 0.75, Key: []byte("acme"),
		},
	})
}

// newerNetwork makes its port dial like a release that speaks the next protocol version.
type newerNetwork struct{ Network }

func (n newerNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.DialContext(ctx, addr)
	return &newerConn{Conn: conn}, err
}

type newerConn struct {
	net.Conn
	sentPreamble bool
}

func (c *newerConn) Write(b []byte) (int, error) {
	if !c.sentPreamble {
		c.sentPreamble = true
		b = append(slices.Clone(b[:preambleBytes-1]), protocolVersion+1)
	}
	return c.Conn.Write(b)
}

func TestPort_RefusesAnotherVersion(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		host := simnet.New(1).Host("10.0.0.1")
		const addr = "10.0.0.1:1"
		port, err := Listen(Config{
			Network: newerNetwork{host}, Addr: addr, ClusterID: "c-1", Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		var running sync.WaitGroup
		running.Go(func() { _ = port.Run(t.Context()) })
		defer running.Wait()
		defer port.Close()

		for kind := range kindNames {
			conn, err := port.Dial(t.Context(), kind, addr)
			if err != nil {
				t.Fatal(err)
			}
			_, writeErr := conn.Write([]byte("a request"))
			if _, err := conn.Read(make([]byte, 100)); writeErr != nil || !errors.Is(err, version.ErrIncompatible) {
				t.Errorf("%s: got %v and %v, want ErrIncompatible from Read", kind, writeErr, err)
			}
			_ = conn.Close()
			if queued := len(port.streams[kind].conns); queued != 0 {
				t.Errorf("%s: the consumer has received %d streams", kind, queued)
			}
		}

		client := NewClient(port)
		defer client.Close()
		_, err = client.Propose(t.Context(), addr, fsm.Entry{})
		if !errors.Is(err, version.ErrIncompatible) || !errors.Is(err, topology.ErrUnavailable) {
			t.Errorf("Propose: got %v, want ErrIncompatible and ErrUnavailable", err)
		}

		raw, err := newerNetwork{host}.DialContext(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = raw.Close() }()
		_, _ = raw.Write(port.preamble(Raft)) // A failure leaves the refusal empty.
		refusal, _ := io.ReadAll(raw)
		golden.Binary(t, "testdata/v18-refusal.golden", refusal)
	})
}

// readerConn is a connection that only reads.
type readerConn struct {
	net.Conn
	reader io.Reader
}

func (c readerConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

func TestDialedStream_ReportsBothVersions(t *testing.T) {
	t.Parallel()
	const refusal = "\xff\x13\x14"
	const want = "version 19 to 20 of the cluster protocol, but ClusterKit " + version.Release +
		" supports 18; upgrade this"
	for _, reader := range []io.Reader{strings.NewReader(refusal), iotest.OneByteReader(strings.NewReader(refusal))} {
		stream := &dialedStream{Conn: readerConn{reader: reader}}
		for range 2 {
			if data, err := io.ReadAll(stream); len(data) != 0 || err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %q, %v; want an error with %q", data, err, want)
			}
		}
	}
}

func TestDialedStream_ChecksOnlyTheFirstByte(t *testing.T) {
	t.Parallel()
	want := []byte{1, refusalByte, 2, 3}
	got, err := io.ReadAll(&dialedStream{Conn: readerConn{reader: iotest.OneByteReader(bytes.NewReader(want))}})
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %x, %v; want %x", got, err, want)
	}
}
