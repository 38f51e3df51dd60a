package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestANodeBehindASlowLinkCatchesUp with a state that its link needs seconds for,
// by entries or by a snapshot.
func TestANodeBehindASlowLinkCatchesUp(t *testing.T) { virtual(t, catchUp) }

func catchUp(t *testing.T, l *lab) {
	const values = 2 // of which each takes twice as long as a call that carries nothing may
	nodes := l.cluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	value := make([]byte, topology.MaxDataValue)
	for i := range values {
		if err := nodes[0].Operate(ctx, topology.PutData{Key: fmt.Sprint(i), Value: value}); err != nil {
			t.Fatal(err)
		}
	}
	o := l.place(config.Options{NodeID: "node-4", JoinAddr: nodes[0].httpAddr})
	l.network.SetRate("10.0.0.4", 250e3)
	far := start(t, o)
	if err := far.WaitVersion(ctx, nodes[0].Topology().Version); err != nil {
		t.Fatalf("it is at version %d of %d: %v", far.Topology().Version, nodes[0].Topology().Version, err)
	}
	if keys := far.Topology().Data; len(keys) != values {
		t.Errorf("%d of %d values have arrived", len(keys), values)
	}
}
