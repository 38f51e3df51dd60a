package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Config holds the parameters of both halves of an Engine.
type Config struct {
	Replication replication.Config
	Tables      tablestate.Config
}

// Engine holds the state of all partitions on one node. It is not safe for concurrent use, and neither are its halves.
type Engine struct {
	// Replication takes the results of disk and network work, and hands out the next.
	Replication *replication.Node
	// Tables takes the requests.
	Tables *tablestate.Evaluator

	clock uptime.Clock
}

// Recover returns the engine for the replayed log and for storage. Its time starts at 0, and it already has effects.
// The argument remaining and the errors are as for replication.Node.Recover.
func Recover(config Config, recovery *replication.Recovery, store kv.Reader, remaining int) (*Engine, error) {
	e := &Engine{}
	e.Replication = replication.New(config.Replication, &e.clock)
	e.Tables = tablestate.New(config.Tables, e.Replication, &e.clock)
	if err := e.Replication.Recover(recovery, store, remaining); err != nil {
		return nil, err
	}
	return e, nil
}

// Advance sets the monotonic time of the following inputs. The time must not decrease.
func (e *Engine) Advance(now time.Duration) {
	e.Replication.Lag().Disk().Advance(e.clock.Advance(now))
}

// SetTopology applies a topology; see replication.Node.SetTopology. An error means that the topology does not fit the
// local data, or names an unknown hash.
func (e *Engine) SetTopology(t *topology.Topology) error {
	hash, err := ring.ParseHash(t.Hash)
	if err != nil {
		return err
	}
	e.Tables.SetHash(hash)
	return e.Replication.SetTopology(t)
}

// Tick does the work that depends on time. Call it every uptime.TickInterval.
func (e *Engine) Tick() {
	e.Tables.Tick()
	e.Replication.Tick()
}

// Stop ends all primary roles, which completes their operations. A stale read completes when the driver cancels it.
// The driver must not call SetTopology afterwards.
func (e *Engine) Stop() { e.Replication.Stop() }

// Effects is the work that the driver must start. The driver owns the slices.
type Effects struct {
	replication.Effects
	// Completed are the operations that have their Response.
	Completed []*tablestate.Operation
	// LogEvents must reach the state machines before the driver delivers the next input, or completes an operation.
	LogEvents []tablestate.LogEvent
}

// TakeEffects returns the work that the inputs since the last call have caused.
func (e *Engine) TakeEffects() Effects {
	e.Replication.Rounds().ObserveReads(e.Tables.CompletedReads())
	// Replication goes first, because it may start a round of group commit, and that may complete operations.
	effects := Effects{Effects: e.Replication.TakeEffects()}
	tables := e.Tables.TakeEffects()
	effects.Completed = tables.Completed
	effects.LogEvents = tables.LogEvents
	effects.StateChanged = effects.StateChanged || tables.NeedsRevisions
	return effects
}

// Status is a summary of the engine's state, for metrics and tests.
type Status struct {
	replication.Status
	Tables tablestate.Status
}

// Status returns a summary of the engine's state. The caller owns the result.
func (e *Engine) Status() Status {
	return Status{Status: e.Replication.Status(), Tables: e.Tables.Status()}
}
