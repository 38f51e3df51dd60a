package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sort"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/stats"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// Limits of the requests in flight on one connection. Watches have their own, so they never displace calls.
const (
	maxConnectionRequestBytes = 128 << 20
	maxConnectionWatchBytes   = 256 << 20
	// requestOverhead is the memory that a request is charged in addition to its encoding.
	requestOverhead = 1 << 10
	// maxUnsentBytes limits the responses that wait to be sent. Those within requestOverhead are exempt.
	maxUnsentBytes = 64 << 20
)

// incoming is a request that this node handles, from another process or from its own router.
type incoming struct {
	tablestate.Operation
	service *Service
	// method is set while the request is a call of a method.
	method *combiner.Modification
	// proposal is set if the request is a command of a state machine.
	proposal *machine.Proposal
	// cancelRead is set while the service reads pages for a backup, or runs a query.
	cancelRead context.CancelFunc
	// awaitsCatalog means that the sender has a later topology, whose catalog applies when it arrives.
	awaitsCatalog bool
	// table is the first table of a request for the engine, once the catalog has accepted the request.
	table *catalogTable
	// span is nil unless the request is traced.
	span        trace.Span
	measurement stats.Measurement

	// A remote request has remote, and is charged size bytes of budget. A local one has done.
	remote *rpc.Request
	budget *atomic.Int64
	size   int64
	done   chan struct{}
	// client is nil unless the request belongs to a client of this node. A remote one holds units of its resource.
	client   *access.Client
	resource access.Resource
	units    int64
}

// Complete implements server.Completer.
func (in *incoming) Complete() {
	if in.proposal != nil {
		in.proposal.Appended(in.Response)
	} else {
		in.respond()
	}
}

// respond sends the response.
func (in *incoming) respond() {
	if in.table != nil {
		in.Response.Clock += in.table.ClockOffset
		in.Response.RestoredAt = in.table.RestoredAt
	}
	in.finishMeasurement()
	in.endSpan()
	if in.remote == nil {
		close(in.done)
		return
	}
	in.budget.Add(in.size)
	in.client.Release(in.resource, in.units)
	in.reportGrantedPrefix()
	size := 64 + len(in.Response.Message) + len(in.Response.Result)
	for i := range in.Response.Records {
		size += 32 + len(in.Response.Records[i].Name) + len(in.Response.Records[i].Value)
	}
	for _, refusal := range in.Response.Refusals {
		size += 32 + len(refusal.Message) + len(refusal.Result)
	}
	if size > requestOverhead && !in.hasRoomForResponse(size) {
		in.remote.Respond(in.backpressureResponse().AppendTo(nil))
		return
	}
	in.remote.Respond(in.Response.AppendTo(make([]byte, 0, size)))
}

// reportGrantedPrefix tells a client how far it may widen the range that it has read. It merges the polls of its
// watches only within that prefix.
func (in *incoming) reportGrantedPrefix() {
	isRange := in.Request.Op == protocol.OpScan || in.Request.Op == protocol.OpChanges
	if keys := &in.Request.Range; isRange && in.Response.Status == protocol.StatusOK {
		// The request now has the name of the table in storage. The library's own tables have no other name.
		table := cmp.Or(in.table.Name, keys.Table)
		in.Response.Result = []byte(grantedPrefix(in.client, table, keys.Prefix))
	}
}

// grantedPrefix returns the shortest prefix of name under which the client may read every key. For example, with
// grants for "eu/" and "us/", it returns "eu/" for "eu/tea". It returns name if no shorter prefix is readable.
func grantedPrefix(c *access.Client, table, name string) string {
	// A client that may read under a prefix may also read under every longer one, so a binary search finds it.
	return name[:sort.Search(len(name), func(length int) bool { return c.CanRead(table, name[:length]) })]
}

// backpressureResponse replaces a response that the connection has no room for. The sender retries.
func (in *incoming) backpressureResponse() *protocol.Response {
	response := &protocol.Response{Status: protocol.StatusOverloaded, Message: "too many responses wait to be sent"}
	if in.client != nil {
		response.Status = protocol.StatusTooManyBytes
	}
	if len(in.Request.Write.Calls) > 0 {
		response.Status = protocol.StatusUnknown // The call may have taken effect. The retry gets its result.
	}
	return response
}

func (in *incoming) refuse(status protocol.Status, message string) {
	in.Response = protocol.Response{Status: status, Message: message}
	in.Complete()
}

// cancel completes a request that prepare has accepted, as soon as possible.
func (in *incoming) cancel() {
	in.measurement.Cancel()
	if in.cancelRead != nil {
		in.cancelRead()
		return
	}
	if in.method != nil {
		in.service.methodCalls.Abandon(in.method, context.Canceled)
		return
	}
	in.service.server.Cancel(&in.Operation)
	if in.proposal != nil {
		in.proposal.Cancel()
	}
}

// disposition is the result of prepare.
type disposition uint8

const (
	// completed means that the request has its response.
	completed disposition = iota
	// started means that the request runs, and may be canceled.
	started
	// forEngine means that the caller must submit the operation. It may be canceled after that.
	forEngine
)

func isForEngine(op protocol.Op) bool {
	return op != protocol.OpDescribe && op != protocol.OpMethod && !op.IsQuery()
}

// prepare applies the catalog to a valid request, and handles it unless the engine does.
func (s *Service) prepare(in *incoming) disposition {
	in.Context = in
	if !s.running.Load() {
		in.refuse(protocol.StatusRedirect, "node "+s.nodeID+" has not started")
		return completed
	}
	if in.Request.Op == protocol.OpExport {
		return s.startExport(in)
	}
	if in.Request.Op.ReadsLogs() {
		return s.startLogRead(in)
	}
	c := s.latestCatalog()
	isBehind := c.topology.Version < in.Request.TopologyVersion
	isCommand := in.Request.Write.Log.Kind == protocol.LogCommand
	if isBehind && isForEngine(in.Request.Op) && !isCommand {
		in.awaitsCatalog = true
		return forEngine
	}
	if status, message := c.apply(in); status != protocol.StatusOK {
		if isBehind || !s.isAccepted() {
			status, message = protocol.StatusRedirect, "node "+s.nodeID+" does not have the current catalog yet"
		}
		in.refuse(status, message)
		return completed
	}
	switch in.Request.Op {
	case protocol.OpDescribe:
		c.describe(in)
		in.Complete()
		return completed
	case protocol.OpMethod:
		return s.startMethod(in)
	case protocol.OpQuery, protocol.OpWatchQuery:
		return s.startQuery(in)
	}
	if isCommand {
		return s.admitCommand(in)
	}
	return forEngine
}

var errNotAccepted = fmt.Errorf("%w: the cluster has not registered this node and its tables yet", rpc.ErrNotSent)

// localTransport serves the requests for this node without a connection, and passes the others on.
type localTransport struct {
	router.Transport
	service *Service
}

func (t localTransport) Send(
	ctx context.Context, node string, request *protocol.Request, response *protocol.Response,
) error {
	// A restarted node has routes before it registers, but its codecs may conflict with the catalog.
	if !t.service.isAccepted() {
		return errNotAccepted
	}
	if node != t.service.nodeID {
		return t.Transport.Send(ctx, node, request, response)
	}
	t.service.HandleLocal(ctx, request, response)
	return nil
}

// HandleLocal handles a request of this node's router. It returns when the request is complete, which is
// promptly after ctx is done. The byte slices of the response must not be modified.
func (s *Service) HandleLocal(ctx context.Context, request *protocol.Request, response *protocol.Response) {
	in := s.newLocalIncoming(request)
	in.client = access.FromContext(ctx)
	s.startMeasurement(in)
	s.startSpan(in, trace.SpanKindServer)
	s.runLocal(ctx, in, response)
}

// readCached is router.Config.ReadCached. It applies the catalog and counts a hit, as HandleLocal would.
func (s *Service) readCached(read protocol.CachedRead) (protocol.Record, bool) {
	if !s.running.Load() || !s.isAccepted() || s.tasks.Err() != nil {
		return protocol.Record{}, false
	}
	arrived := s.server.Now()
	c, name := s.latestCatalog(), read.Key.Table
	table := c.tables[name]
	if table == nil || c.isSealed(table) {
		return protocol.Record{}, false
	}
	read.TopologyVersion = max(read.TopologyVersion, table.Created, table.RestoredAt)
	read.Key.Table = cmp.Or(table.Storage, name)
	read.PrimaryOnly = table.Options.PrimaryOnly
	record, ok := s.server.ReadCached(&read)
	if ok {
		read.Key.Table = name
		s.counters.CountCachedRead(&read, s.server.Now()-arrived)
	}
	return record, ok
}

func (s *Service) newLocalIncoming(request *protocol.Request) *incoming {
	return &incoming{Operation: tablestate.Operation{Request: *request}, service: s, done: make(chan struct{})}
}

// runLocal is HandleLocal without the metrics and the span.
func (s *Service) runLocal(ctx context.Context, in *incoming, response *protocol.Response) {
	if deadline, ok := ctx.Deadline(); ok {
		in.Timeout = max(time.Until(deadline), 1)
	}
	if s.prepare(in) == forEngine {
		s.server.Submit(&in.Operation)
	}
	s.awaitLocal(ctx, in)
	*response = in.Response
}

// awaitLocal returns when a local request is complete. It cancels the request if ctx is done or the node stops.
func (s *Service) awaitLocal(ctx context.Context, in *incoming) {
	select {
	case <-in.done:
		return
	case <-ctx.Done():
	case <-s.tasks.Context().Done():
	}
	select {
	case <-in.done:
	default:
		in.cancel()
		<-in.done
	}
}

// requestConnection is the state of one connection that carries requests.
type requestConnection struct {
	service *Service
	// client is nil if the peer is a node.
	client *access.Client
	// requestBudget and watchBudget are the bytes that the connection may still use.
	requestBudget, watchBudget atomic.Int64
	// batch holds the operations that were read together. Submitting them together saves locking.
	batch []*tablestate.Operation
}

// ServeConn handles the requests on a connection, until it fails or the node stops.
func (s *Service) ServeConn(conn net.Conn) {
	c := &requestConnection{service: s, client: access.OfConn(conn)}
	c.requestBudget.Store(maxConnectionRequestBytes)
	c.watchBudget.Store(maxConnectionWatchBytes)
	err := rpc.Serve(s.tasks.Context(), conn, rpc.Handler{Handle: c.handle, EndBatch: c.submit, Client: c.client})
	if errors.Is(err, tableerr.ErrIncompatible) || errors.Is(err, rpc.ErrProtocol) {
		s.logger.Warn("closed a table connection", "remote", conn.RemoteAddr(), "error", err)
	}
}

func (c *requestConnection) handle(remote *rpc.Request) {
	in := &incoming{service: c.service, remote: remote, budget: &c.requestBudget, client: c.client}
	in.Timeout = remote.Timeout
	in.Remote = true
	if remote.Dropped != nil {
		in.refuse(protocol.StatusTooManyBytes, remote.Dropped.Error())
		return
	}
	if err := in.Request.Decode(remote.Payload); err != nil {
		in.refuse(protocol.StatusInvalid, err.Error())
		return
	}
	if err := in.Request.Validate(); err != nil {
		in.refuse(err.Status, err.Message)
		return
	}
	c.service.startMeasurement(in)
	c.service.startSpan(in, trace.SpanKindServer)
	if !in.admitClient() {
		return
	}
	kind := "requests"
	if in.Request.Op.IsWatch() {
		in.budget = &c.watchBudget
		kind = "watches"
	}
	in.size = int64(len(remote.Payload) + requestOverhead)
	if in.budget.Add(-in.size) < 0 {
		in.refuse(protocol.StatusOverloaded,
			"the connection to node "+c.service.nodeID+" has too many "+kind+" in flight")
		return
	}
	switch c.service.prepare(in) {
	case completed:
	case started:
		remote.OnCancel(in.cancel)
	case forEngine:
		c.batch = append(c.batch, &in.Operation)
	}
}

func (c *requestConnection) submit() {
	// A request and its cancellation may arrive together. OnCancel then calls its function immediately.
	c.service.server.Submit(c.batch...)
	for _, op := range c.batch {
		in := op.Context.(*incoming)
		in.remote.OnCancel(in.cancel)
	}
	clear(c.batch)
	c.batch = c.batch[:0]
}

// admitClient applies the role and the limits of the client that has sent a valid request. It refuses the request
// and reports false unless they allow it.
func (in *incoming) admitClient() bool {
	request := &in.Request
	if denial := policy.Denial(in.client, request); denial != "" {
		in.refuse(protocol.StatusDenied, denial)
		return false
	}
	request.ForClient = request.ForClient || in.client != nil
	request.Priority.Claims = policy.WritableClaims(in.client, request.Priority.Claims)
	in.ReadOnly = policy.IsReadOnly(in.client)
	if request.Op == protocol.OpWrite && request.Write.Scope.IsTagScope() {
		for i := range request.Write.Calls {
			call := &request.Write.Calls[i]
			call.IdempotencyKey = policy.TagIdempotencyKey(in.client, call.IdempotencyKey)
		}
	}

	size := int64(len(in.remote.Payload) + decodedBytes(request))
	resource, units, refusal := access.Bytes, size+requestOverhead, protocol.StatusTooManyBytes
	if request.Op.IsWatch() {
		// A long key counts as several watches, so that their number also bounds their memory.
		resource, units, refusal = access.Watches, 1+size/requestOverhead, protocol.StatusTooManyWatches
	}
	if err := in.client.Reserve(resource, units); err != nil {
		in.refuse(refusal, err.Error())
		return false
	}
	in.resource = resource
	in.units = units
	return true
}

// hasRoomForResponse reports whether the connection and its client may queue a response of size bytes.
func (in *incoming) hasRoomForResponse(size int) bool {
	return in.remote.UnsentBytes() <= maxUnsentBytes && in.client.HasRoom(access.Bytes, int64(size))
}

// decodedItemBytes is about the memory of a decoded key, read, mutation or call, without its strings.
const decodedItemBytes = 128

// decodedBytes returns the memory that a request needs in addition to its encoding. The decoder copies the keys,
// and the values point into the encoding.
func decodedBytes(request *protocol.Request) int {
	write := &request.Write
	size := decodedItemBytes * (len(request.Keys) + len(write.Reads) + len(write.Mutations) + len(write.Calls))
	for _, key := range request.Keys {
		size += len(key.Name)
	}
	for i := range write.Reads {
		read := &write.Reads[i]
		size += len(read.Key.Name) + len(read.Start) + len(read.End)
	}
	for i := range request.Priority.Claims {
		size += request.Priority.Claims[i].Size()
	}
	for i := range write.Mutations {
		size += len(write.Mutations[i].Key.Name)
	}
	return size
}
