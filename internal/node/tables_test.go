package node

import (
	"context"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/topology"
)

// fakeTables is a Service without data.
type fakeTables struct {
	tablehost.Service
}

func (f *fakeTables) Open(tablehost.Config) (tablehost.Replicas, error) { return f, nil }
func (f *fakeTables) Run(context.Context) error                         { return nil }
func (f *fakeTables) Drain(context.Context, int, uint64) error          { return nil }
func (f *fakeTables) FinishCopy(int, uint64) bool                       { return false }
func (f *fakeTables) Position(int) topology.Position                    { return topology.Position{Known: true} }

func attachTables(t *testing.T, n *Node, tables *fakeTables) {
	t.Helper()
	if _, err := n.TableHost().Attach(func(tablehost.Host) tablehost.Service { return tables }); err != nil {
		t.Fatal(err)
	}
}
