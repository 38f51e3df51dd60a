package machine

import (
	"context"
	"errors"
	"net"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
)

// Protocol names the streams between the machines of two nodes. The dialing node sends a peerRequest. A
// netutil.JSONStream frames the messages.
//
// No read has a deadline, because a snapshot takes as long as the application needs; but see copier.awaitOffer. The
// stream fails when its peer is gone.
const Protocol = "replica/machines/4"

// streamLimits has room for the reports of all replicas that two nodes can share.
var streamLimits = netutil.JSONLimits{ReceiveBytes: 64 << 20}

// requestKind says what follows a peerRequest.
type requestKind string

const (
	// requestReports is followed by any number of lists of replicaReport, in the same direction.
	requestReports requestKind = "reports"
	// requestTrial gets a peerResponse when the node has opened the archives of Restore in Partitions.
	requestTrial requestKind = "trial"
	// requestSnapshot gets a peerResponse and an archive. Index is a command that the snapshot must have.
	requestSnapshot requestKind = "snapshot"
	// requestTestimony gets the testimony about the command Index.
	requestTestimony requestKind = "testimony"
	// requestLogged gets true when the log has reached the revision Index.
	requestLogged requestKind = "logged"
	// requestSkip and requestPromotion go to a primary, and get an fsm.Outcome; see Manager.decide.
	requestSkip      requestKind = "skip"
	requestPromotion requestKind = "promotion"
	// requestStanding gets the first Answer of an inspection, without waiting for other inspections.
	requestStanding requestKind = "standing"
	// requestInspection gets an Answer, and another for each instruction that follows. Those have the next six kinds.
	requestInspection  requestKind = "inspection"
	requestCopy        requestKind = "copy"
	requestChecksum    requestKind = "checksum"
	requestVerdict     requestKind = "verdict"
	requestCheckpoint  requestKind = "checkpoint"
	requestReplacement requestKind = "replacement"
	requestRepaired    requestKind = "repaired"
)

type peerRequest struct {
	Kind requestKind
	// Restore is a topology.Restore.ID.
	Restore    string `json:",omitempty"`
	Partitions []int  `json:",omitempty"`
	// Storage and Created identify the machine.
	Storage   string `json:",omitempty"`
	Created   uint64 `json:",omitempty"`
	Partition int    `json:",omitempty"`
	Index     uint64 `json:",omitempty"`
	// Undeclared means that the receiver cannot check that a snapshot opens, so the source has to.
	Undeclared bool `json:",omitempty"`
	// Version is the lowest version that a snapshot may have.
	Version int `json:",omitempty"`
	// AcceptLoss is the operator's consent in a requestSkip.
	AcceptLoss bool `json:",omitempty"`
}

type peerResponse struct {
	Error string `json:",omitempty"`
	// IsFinal means that another requestTrial would fail too.
	IsFinal bool `json:",omitempty"`
}

// newRequest returns a request for the replica of a machine in a partition.
func newRequest(kind requestKind, record *topology.Table, partition int, index uint64) peerRequest {
	return peerRequest{
		Kind: kind, Storage: record.StorageName(), Created: record.Created, Partition: partition, Index: index,
	}
}

// request opens a stream to a node, which may be this one, and sends a request. The stream fails when ctx is done. The
// caller must close it.
func (m *Manager) request(ctx context.Context, node string, r peerRequest) (*netutil.JSONStream, error) {
	if node == m.host.ID() {
		return m.requestLocally(ctx, r)
	}
	conn, err := m.host.DialStream(ctx, node, Protocol)
	if err != nil {
		return nil, err
	}
	stream := netutil.OpenJSONStream(ctx, conn, streamLimits)
	if err := stream.Send(r); err != nil {
		stream.Close()
		return nil, err
	}
	return stream, nil
}

func (m *Manager) requestLocally(ctx context.Context, request peerRequest) (*netutil.JSONStream, error) {
	tasks := m.config.Router.Tasks()
	near, far := net.Pipe()
	hasStarted := tasks.Go(func() {
		ctx, cancel := withEndOf(ctx, tasks.Context())
		defer cancel()
		stream := netutil.OpenJSONStream(ctx, far, streamLimits)
		defer stream.Close()
		m.serve(ctx, stream, m.host.ID(), request)
	})
	if !hasStarted {
		return nil, net.ErrClosed
	}
	return netutil.OpenJSONStream(ctx, near, streamLimits), nil
}

// ask sends a request to a node, and receives its one response.
func (m *Manager) ask(ctx context.Context, node string, request peerRequest, response any) error {
	stream, err := m.request(ctx, node, request)
	if err != nil {
		return err
	}
	defer stream.Close()
	return stream.Receive(response)
}

// Serve handles a stream with the protocol Protocol, and closes it.
func (m *Manager) Serve(conn net.Conn) {
	ctx := m.config.Router.Tasks().Context()
	stream := netutil.OpenJSONStream(ctx, conn, streamLimits)
	defer stream.Close()
	var request peerRequest
	if stream.Receive(&request) == nil {
		m.serve(ctx, stream, conn.(rpc.Stream).NodeID(), request)
	}
}

var errNoReplica = errors.New("it has no replica")

// serve answers the request of a node. It ignores a failure of the stream, because that node reports it.
func (m *Manager) serve(ctx context.Context, stream *netutil.JSONStream, node string, request peerRequest) {
	r := m.replica(request.Storage, request.Partition)
	if r != nil && r.machine.record.Created != request.Created {
		r = nil
	}
	switch request.Kind {
	case requestReports:
		m.reports.receive(stream, node)
	case requestTrial:
		_ = stream.Send(m.awaitTrial(ctx, request))
	case requestSnapshot:
		if err := m.sendSnapshot(ctx, stream, node, r, request); err != nil {
			_ = stream.Send(peerResponse{Error: err.Error()})
		}
	case requestTestimony:
		var answer testimony
		if r != nil {
			answer = r.skips.testify(ctx, request.Index, nil)
		}
		_ = stream.Send(answer)
	case requestLogged:
		_ = stream.Send(r != nil && r.log.awaitRevision(ctx, request.Index))
	case requestSkip, requestPromotion:
		_ = stream.Send(m.decide(ctx, r, request))
	case requestStanding:
		if r != nil && (r.describe().HasStopped || r.durableState().Partitions != 0) { // Otherwise it is starting.
			_ = stream.Send(r.describe())
		}
	case requestInspection:
		m.serveInspection(ctx, stream, r)
	}
}
