package clusterkit_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// newExampleNode returns the first node of a cluster, and a function that stops it. The node uses
// an in-memory network, so that the examples need no ports. A real program does not set Network.
func newExampleNode() (*clusterkit.ClusterKit, func()) {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: dir,
		Network: simnet.New(1).Host("127.0.0.1"), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	return ck, func() {
		if err := ck.Stop(); err != nil {
			log.Fatal(err)
		}
		_ = os.RemoveAll(dir)
	}
}

func Example() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	p, err := ck.GetPartition("user:123")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(p.ID, "has the primary", ck.GetPrimary(p).ID)
	fmt.Println("primary:", ck.IsPrimary(p), "replica:", ck.IsReplica(p), "other replicas:", len(ck.GetReplicas(p)))
	// Output:
	// partition-3 has the primary node-1
	// primary: true replica: false other replicas: 0
}

func ExampleClusterKit_WaitReady() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err) // after a timeout, the error lists the failing checks
	}
	fmt.Println(ck.GetMyNodeID(), "is ready")
	// Output: node-1 is ready
}

func ExampleNewClusterKit() {
	_, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: "8080"})
	fmt.Println(err)
	// Output: clusterkit: Options.HTTPAddr "8080": use host:port, for example 127.0.0.1:8080
}

func ExampleOptions_authToken() {
	// HTTP operations require the token. With AuthReads, HTTP reads require it too.
	_, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: ":8080",
		Security: clusterkit.Security{AuthToken: "secret", AuthReads: true},
	})
	fmt.Println(err)
	// Output: clusterkit: Options.Security.AuthToken has 6 characters: use 16 to 512, for example from: head -c 32 /dev/urandom | base64
}

func ExampleBearerTokens() {
	// Accept both tokens during a rotation.
	authorize := clusterkit.BearerTokens("the-old-token-0123456789", "the-new-token-9876543210")
	for _, token := range []string{"the-old-token-0123456789", "the-new-token-9876543210", "a-guess"} {
		r := httptest.NewRequest(http.MethodPost, "/rebalance", nil)
		r.Header.Set("Authorization", "Bearer "+token)
		fmt.Println(authorize(r))
	}
	// Output:
	// <nil>
	// <nil>
	// invalid token: it must match Security.AuthToken or a token in Security.Roles
}

func ExampleClusterKit_DialStream() {
	ck, stop := newExampleNode()
	defer stop()
	greetings, err := ck.ListenStream("greetings")
	if err != nil {
		log.Fatal(err)
	}
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	go func() {
		conn, err := greetings.Accept()
		if err == nil {
			fmt.Fprintf(conn, "hello %s", conn.(clusterkit.Stream).NodeID())
			_ = conn.Close()
		}
	}()
	stream, err := ck.DialStream(context.Background(), "node-1", "greetings") // a node may dial itself
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = stream.Close() }()
	text, err := io.ReadAll(stream)
	fmt.Println(string(text), err)
	// Output: hello node-1 <nil>
}

func ExampleClusterKit_OnTransition() {
	ck, stop := newExampleNode()
	defer stop()
	promotions := make(chan string, 16)
	ck.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		if t.After == clusterkit.RolePrimary {
			promotions <- fmt.Sprintf("from %s to %s", t.Before, t.After)
		}
		return nil
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println(<-promotions)
	// Output: from none to primary
}

// The application reports the last write of each replica. After a power failure on all nodes,
// the newest replica then becomes the primary.
func ExampleClusterKit_OnPosition() {
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: ":8080"})
	if err != nil {
		log.Fatal(err)
	}
	type version struct{ epoch, sequence uint64 }
	last := map[int]version{3: {epoch: 7, sequence: 1204}} // stored on disk with the data
	ck.OnPosition(func(partition int) (epoch, sequence uint64) {
		return last[partition].epoch, last[partition].sequence
	})
	fmt.Println(ck.GetMyNodeID())
	// Output: node-1
}

func ExampleClusterKit_Snapshot() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	t := ck.Snapshot()
	fmt.Println(t.Config.ClusterName, len(t.Partitions), "partitions on", len(t.Nodes), "node")
	// Output: clusterkit-cluster 16 partitions on 1 node
}

func ExampleClusterKit_Acquire() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	p, err := ck.GetPartition("user:123")
	if err != nil {
		log.Fatal(err)
	}
	token, ownedCtx, err := ck.Acquire(context.Background(), p) // waits until this node owns p
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token.PartitionID, token.Epoch == p.Epoch)
	// Do the work with ownedCtx, which is canceled when the node loses the partition.
	// The receiver of a write compares the epoch with the highest one that it has seen.
	fmt.Println(ownedCtx.Err())
	// Output:
	// partition-3 true
	// <nil>
}

func ExampleAdmin_Plan() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	preview, err := ck.Admin().Plan(clusterkit.Scenario{Add: []clusterkit.Node{{ID: "node-2"}, {ID: "node-3"}}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(preview.Copies, "copies; node-2 would hold", preview.After["node-2"].Replicas, "replicas")
	safe := ck.Admin().SafeToStop("node-1")
	fmt.Println(safe.Safe, len(safe.Reasons) > 0)
	// Output:
	// 32 copies; node-2 would hold 16 replicas
	// false true
}

func ExampleClusterKit_Watch() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}
	startVersion := ck.Snapshot().Version
	if err := ck.SetCustomData(ctx, "flags/dark-mode", []byte("on")); err != nil {
		log.Fatal(err)
	}
	for update, err := range ck.Watch(ctx, startVersion) {
		if err != nil {
			log.Fatal(err) // ErrCompacted: take a Snapshot and watch from there
		}
		if update.After.Datum("flags/dark-mode") != nil {
			break
		}
	}
	value, _ := ck.GetCustomData("flags/dark-mode")
	fmt.Printf("%s %q\n", value, ck.ListCustomDataKeys())
	// Output: on ["flags/dark-mode"]
}

func ExampleAdmin_PauseRebalancing() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}
	if err := ck.Admin().PauseRebalancing(ctx, 10*time.Minute, "replacing a switch"); err != nil {
		log.Fatal(err)
	}
	pause := ck.Snapshot().Pause
	fmt.Println(pause.Reason, pause.Note, pause.TTL)
	if err := ck.Admin().ResumeRebalancing(ctx); err != nil {
		log.Fatal(err)
	}
	err := ck.Admin().MovePartition(ctx, "partition-0", "", "node-9")
	fmt.Println(errors.Is(err, clusterkit.ErrInvalid), err)
	// Output:
	// operator replacing a switch 10m0s
	// true clusterkit: invalid operation: to: there is no node "node-9"
}

func ExampleClusterKit_OnClusterHealthChange() {
	ck, stop := newExampleNode()
	defer stop()
	ck.OnNodeJoin(func(n clusterkit.Node) { fmt.Println(n.ID, "joined") })
	ck.OnNodeLeave(func(e clusterkit.NodeLeave) { fmt.Println(e.Node.ID, e.Reason, len(e.Primaries)) })
	ck.OnRebalanceComplete(func(e clusterkit.RebalanceComplete) { fmt.Println(e.Trigger, e.Copies, e.Duration) })
	ck.OnClusterHealthChange(func(before, after clusterkit.Health) { fmt.Println(before.Status, after.Status) })
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	h := ck.Health()
	fmt.Println(h.Status, h.NodesDown, "nodes down") // one node cannot hold three replicas
	// Output: degraded 0 nodes down
}

func ExampleClusterKit_Shutdown() {
	ck, cleanUp := newExampleNode()
	defer cleanUp()
	ck.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		if t.After == clusterkit.RoleRevoked {
			log.Println("flushing", t.PartitionID) // The next primary starts after this hook has returned.
		}
		return nil
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}

	// On SIGTERM, allow most of the supervisor's grace period.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := ck.Shutdown(ctx); err != nil {
		log.Println(err) // ErrShutdownIncomplete names the partitions that were not flushed.
	}
	<-ck.Done()
	fmt.Println("stopped")
	// Output: stopped
}
