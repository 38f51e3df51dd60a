package engine_test

import (
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// This driver takes one write through a cluster of one node. Its disk is in memory, and it does all work immediately.
func Example() {
	must := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	store := enginetest.Store{}
	config := engine.Config{
		Replication: replicationtest.Config("node-1"), Tables: tablestate.Config{QueueBytes: 1 << 20},
	}
	e, err := engine.Recover(config, new(replication.Recovery), store, config.Replication.SegmentBytes)
	must(err)

	// drive does the work that the engine returns, and reports each result, until there is no more.
	drive := func() {
		for busy := true; busy; {
			effects := e.TakeEffects()
			busy = len(effects.Lookups) > 0 || effects.LogReady || effects.StorageReady
			for _, op := range effects.Completed {
				fmt.Println("respond, succeeded:", op.Response.Status == protocol.StatusOK)
			}
			for _, lookup := range effects.Lookups {
				fmt.Println("read storage")
				must(lookup.Run(store))
				e.Replication.LookupDone(lookup)
			}
			if batch := e.Replication.NextStorageBatch(); batch != nil {
				fmt.Println("write storage")
				must(batch.WriteTo(store))
				e.Replication.StorageWritten()
				busy = true
			}
			if batch := e.Replication.NextLogBatch(); batch != nil {
				fmt.Println("write the log") // A real driver writes and syncs batch.AppendTo(nil).
				e.Replication.LogWritten(config.Replication.SegmentBytes)
				busy = true
			}
		}
	}

	fmt.Println("# The node stores its layout, becomes the primary, and commits its epoch mark.")
	must(e.SetTopology(enginetest.Topology("node-1")))
	drive()

	fmt.Println("# The first tick looks for expired keys, once for each of the two clocks.")
	e.Advance(uptime.TickInterval)
	e.Tick()
	drive()

	fmt.Println("# A caller creates a key if it is absent.")
	e.Advance(uptime.TickInterval + time.Millisecond)
	e.Tables.Submit(put("alice"))
	drive()

	// Output:
	// # The node stores its layout, becomes the primary, and commits its epoch mark.
	// write storage
	// write the log
	// write storage
	// # The first tick looks for expired keys, once for each of the two clocks.
	// read storage
	// read storage
	// # A caller creates a key if it is absent.
	// read storage
	// write the log
	// write storage
	// respond, succeeded: true
}

// put returns an operation that creates a key in the table "users", if it is absent.
func put(name string) *tablestate.Operation {
	key := protocol.Key{Table: "users", Name: name}
	write := protocol.Write{
		Scope:     key,
		Calls:     []protocol.Call{{ID: protocol.CallID{1}, Epoch: 1}},
		Mutations: []protocol.Mutation{{Key: key, Value: []byte("admin"), Condition: protocol.IfAbsent}},
	}
	request := protocol.Request{Op: protocol.OpWrite, PartitionCount: 1, Write: write}
	return &tablestate.Operation{Request: request, Timeout: time.Second}
}
