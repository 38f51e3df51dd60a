package peer

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// An RPC is one request and one response on a stream of the kind Calls, which a netutil.JSONStream frames:
//
//	→ {"method":"wait","argument":70}
//	← {}
//
// The stream can then carry another RPC. A caller gives up by closing it.
const (
	methodPropose  = "propose"
	methodCrash    = "crash"
	methodWait     = "wait"
	methodIdentity = "identity"
	methodServing  = "serving"
	methodFailover = "failover"
	methodLoad     = "load"
	methodSummary  = "summary"
)

// callLimits limits a request or response. Other nodes propose single commands or a limited number of
// acknowledgements, never rebalancing plans. The largest proposal holds one value of the replicated metadata in
// base64, which takes 4 bytes for every 3. The additional 256 KiB leave room for the rest of the entry.
var callLimits = netutil.JSONLimits{ReceiveBytes: topology.MaxDataValue/3*4 + 256<<10}

type callRequest struct {
	Method   string          `json:"method"`
	Argument json.RawMessage `json:"argument"`
}

type callResponse struct {
	Result json.RawMessage `json:"result,omitempty"`
	Error  *wireError      `json:"error,omitempty"`
}

// proposal holds the two parts of the result of fsm.EncodeEntry.
type proposal struct {
	Format byte            `json:"format"`
	Entry  json.RawMessage `json:"entry"`
}

// Identity is how a node identifies itself on the cluster port.
type Identity struct {
	NodeID      string `json:"node_id"`
	UUID        string `json:"uuid"`
	Incarnation uint64 `json:"incarnation"`
	// GossipAddr is the host:port of the node's gossip port.
	GossipAddr string `json:"gossip_addr"`
	// Splits reports whether the node can split its data when a partition splits.
	Splits bool `json:"splits,omitempty"`
	// SplitObstacle says why it cannot, if a state machine is the reason.
	SplitObstacle string `json:"split_obstacle,omitempty"`
	// MinLease is the base duration of the leases that the node grants while it is the leader.
	MinLease time.Duration `json:"min_lease,omitempty"`
	// Stopping reports whether the node has begun to stop. Without a quorum, the topology cannot show that.
	Stopping bool `json:"stopping,omitempty"`
}

// ServingRequest names the partitions for Handler.WaitServing.
type ServingRequest struct {
	// Version is a topology version in which the node is their primary.
	Version uint64 `json:"version"`
	// Partitions holds their indexes.
	Partitions []int `json:"partitions"`
}

// Handler serves RPCs from other nodes. Its methods are called concurrently. Their ctx is canceled when
// the caller disconnects.
type Handler interface {
	// Propose commits the entry if this node is the leader. It returns the errors of package topology,
	// which reach the caller with their kind and text. ErrInvalid and ErrConflict must not be retried.
	Propose(ctx context.Context, e fsm.Entry) (fsm.Result, error)
	// Crash records another node's crash report.
	Crash(ctx context.Context, c topology.CrashReport) error
	// WaitVersion blocks until this node has applied the topology version or ctx is done.
	WaitVersion(ctx context.Context, version uint64) error
	// WaitServing blocks until this node serves the requested partitions as their primary, or ctx is done.
	WaitServing(ctx context.Context, request ServingRequest) error
	// FailoverTiming returns the durations of a failover that this node knows so far. It returns
	// topology.ErrNotFound if the node has no record of the failover.
	FailoverTiming(ctx context.Context, id failover.ID) (failover.Timing, error)
	// FailoverHistory returns the result of failover.Recorder.History.
	FailoverHistory() []failover.Failover
	// TakeLoad returns the load that this node has counted since the previous call.
	TakeLoad() load.Sample
	// LoadSummary describes the load of the cluster. It returns topology.ErrUnavailable unless this node is the leader
	// and has measured the load.
	LoadSummary() (*load.Summary, error)
	// Compare returns the checksums of this node's topology. fork describes what the caller has found, or is "".
	Compare(fork string) topology.Checksums
	// IsReplaced reports whether this node knows that the registration has ended.
	IsReplaced(r Registration) bool
	// Identity returns this node's identity.
	Identity() Identity
}

// wireError is the error in a response. It preserves the error's kind for errors.Is, and its
// message for the operator of the calling node.
type wireError struct {
	Kind    fsm.OutcomeKind `json:"kind"` // "" if the error is not one of package topology
	Message string          `json:"message"`
	Leader  string          `json:"leader,omitempty"`
}

func encodeError(err error) wireError {
	kind, known := fsm.KindOf(err)
	if !known && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)) {
		kind = fsm.OutcomeUnknown
	}
	w := wireError{Kind: kind, Message: err.Error()}
	if notLeader, ok := errors.AsType[*fsm.NotLeaderError](err); ok {
		w.Leader = notLeader.Leader
	}
	return w
}

func decodeError(w wireError) error {
	switch {
	case w.Leader != "":
		return &fsm.NotLeaderError{Leader: w.Leader}
	case w.Kind.Err() != nil:
		return w.Kind.Errorf("%s", w.Message)
	}
	return errors.New(w.Message)
}
