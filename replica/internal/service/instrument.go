package service

import (
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/stats"
	"github.com/skshohagmiah/clusterkit/replica/internal/tracing"
)

// startMeasurement makes Complete count a valid request.
func (s *Service) startMeasurement(in *incoming) {
	// A backup that follows the logs asks each partition all the time, which would hide the application's calls.
	isMaintenance := in.Request.Write.Log.Kind > protocol.LogCommand || in.Request.Op.ReadsLogs()
	if s.running.Load() && in.Request.Op != protocol.OpDescribe && !isMaintenance {
		s.counters.Start(&in.measurement, &in.Request, s.server.Now())
	}
}

// finishMeasurement counts a request that has its response.
func (in *incoming) finishMeasurement() {
	if in.measurement.Started() {
		in.service.counters.Finish(&in.measurement, &in.Operation, in.service.server.Now())
	}
}

func (s *Service) countGiveUp(request *protocol.Request, err error) {
	if s.running.Load() && !request.Op.ReadsLogs() {
		s.counters.CountFailedCall(request, err)
	}
}

// startSpan starts the span of a valid request, if its sender traces it.
func (s *Service) startSpan(in *incoming, kind trace.SpanKind) {
	if in.Request.Trace == "" || !s.running.Load() {
		return
	}
	name, table := stats.Describe(&in.Request)
	if s.latestCatalog().tables[table] == nil {
		table = "" // A client must not choose the names of spans.
	}
	in.span = s.router.Tracer().StartRequest(kind, tracing.Request{
		Parent: in.Request.Trace, Node: s.nodeID, Operation: name, Table: table, Partition: in.Request.Partition,
	})
}

// endSpan ends the span of a request that has its response.
func (in *incoming) endSpan() {
	if in.span == nil {
		return
	}
	s := in.service
	failure := stats.FailureName(in.Response.Status)
	// The engine is pure and holds a mutex, so it only notes the time of the proposal.
	if in.ProposedIndex != 0 {
		s.router.Tracer().RecordCommit(in.span, tracing.Commit{
			Node:      s.nodeID,
			Partition: in.Request.Partition,
			Position:  replog.Position{Epoch: in.Response.Epoch, Index: in.ProposedIndex},
			Proposed:  time.Now().Add(in.ProposedAt - s.server.Now()),
		}, failure)
	}
	s.router.Tracer().EndRequest(in.span, in.Response.Status, failure)
}
