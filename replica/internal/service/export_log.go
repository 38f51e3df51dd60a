package service

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// maxLogPages limits the pages of the logs that a node reads at a time.
	maxLogPages = 8
	// maxLogWait is how long an OpReadLogs waits for a partition, as for one whose epoch has not begun. The sender
	// waits longer, so it gets the pages of the others.
	maxLogWait = time.Second
)

// startLogRead handles an OpReadLog or an OpReadLogs on another goroutine, because the entries may be on disk.
func (s *Service) startLogRead(in *incoming) disposition {
	read := s.readLog
	if in.Request.Op == protocol.OpReadLogs {
		read = s.readLogs
	}
	ctx, cancel := context.WithCancel(s.tasks.Context())
	in.cancelRead = cancel
	finish := func() {
		defer cancel()
		in.Response = read(ctx, &in.Request)
		in.Complete()
	}
	if !s.tasks.Go(finish) {
		cancel()
		in.refuse(protocol.StatusRedirect, "the node has stopped")
		return completed
	}
	return started
}

func (s *Service) readLog(ctx context.Context, request *protocol.Request) protocol.Response {
	op := s.submitExport(ctx, request)
	s.packTail(ctx, op, tablestate.TailPageBytes)
	return op.Response
}

// readLogs gives each partition all the room that is left, because small pages would read the same pieces from disk
// again and again. The order is random, so that no partition is the last one every time.
func (s *Service) readLogs(ctx context.Context, request *protocol.Request) (response protocol.Response) {
	reads := s.submitLogReads(ctx, request)
	//#nosec G404 -- it only has to be fair
	rand.Shuffle(len(reads), func(i, j int) { reads[i], reads[j] = reads[j], reads[i] })
	room := request.Logs.MaxBytes
	for _, read := range reads {
		if read.Tail != nil && room <= 0 {
			response.More = true
			continue
		}
		s.packTail(ctx, &read.Operation, room)
		room -= len(read.Response.Result)
		if read.Response.More && room < request.Logs.MaxBytes/2 {
			room = 0 // The next page would have one entry, which may not fit.
		}
	}
	var pages protocol.LogPages
	for _, read := range reads {
		if read.Tail == nil {
			pages = append(pages, protocol.LogPage{
				Partition: read.Request.Partition, Age: time.Since(read.completed), Response: read.Response,
			})
		}
	}
	response.Result = pages.Encode()
	return response
}

// logRead is the part of an OpReadLogs for one partition.
type logRead struct {
	*incoming
	// completed is not before the engine has read the partition's clock.
	completed time.Time
}

// submitLogReads passes the reader's positions and the wanted reads to the engine, and returns those when they are
// complete.
func (s *Service) submitLogReads(ctx context.Context, request *protocol.Request) (reads []logRead) {
	logs := &request.Logs
	positions := make(map[int]uint64, len(logs.Positions))
	var operations []*tablestate.Operation
	for _, p := range logs.Positions {
		positions[p.Partition] = p.After.Index
		if !p.IsWanted {
			continue
		}
		in := s.newLocalIncoming(&protocol.Request{
			Op: protocol.OpReadLog, Partition: p.Partition, PartitionCount: request.PartitionCount,
			TopologyVersion: request.TopologyVersion, After: p.After, ValueLimit: logs.MaxBytes,
		})
		in.Context = in
		reads, operations = append(reads, logRead{incoming: in}), append(operations, &in.Operation)
	}
	if logs.Reader != 0 {
		s.server.Inspect(func(e *engine.Engine) { e.Replication.KeepForReader(logs.Reader, positions) })
	}
	s.server.Submit(operations...)
	for i, read := range reads { // Most are complete, and a slow one must not make their clocks seem newer.
		select {
		case <-read.done:
			reads[i].completed = time.Now()
		default:
		}
	}
	ctx, cancel := context.WithTimeout(ctx, maxLogWait)
	defer cancel()
	for i, read := range reads {
		s.awaitLocal(ctx, read.incoming)
		reads[i].completed = cmp.Or(read.completed, time.Now())
	}
	return reads
}

// packTail completes the response to an OpReadLog with the changes to the application's tables, and clears op.Tail.
func (s *Service) packTail(ctx context.Context, op *tablestate.Operation, maxBytes int) {
	tail, response := op.Tail, &op.Response
	if op.Tail = nil; tail == nil {
		return
	}
	select {
	case s.logSlots <- struct{}{}:
		defer func() { <-s.logSlots }()
	case <-ctx.Done():
		*response = protocol.Response{Status: protocol.StatusOverloaded, Message: "the request was canceled"}
		return
	}
	t := s.node.Topology()
	// The names may come from a restore that the engine has not seen yet. The sender must learn of that restore.
	response.TopologyVersion = max(response.TopologyVersion, t.Version)
	names := newTableNames(t)
	var packer tablebackup.LogPacker
	packer.Grow(min(tail.Bytes(), maxBytes)) // Growing in steps would allocate five times as much.
	tail.Read(s.server.CatchUpFiles(), maxBytes, response, func(c tablestate.LoggedChange) {
		if table, ok := names.of(c.Table); ok {
			packer.Add(c.Index, c.Clock, tablebackup.Change{
				Kind: changeKind(c), Revision: c.Record.Revision, MachineVersion: c.MachineVersion,
				Entry: backupEntry(table, c.Key, c.Record),
			})
		}
	})
	response.Result = packer.Bytes()
}

func changeKind(c tablestate.LoggedChange) tablebackup.ChangeKind {
	switch {
	case c.IsCommand:
		return tablebackup.ChangeCommand
	case c.Record.Exists:
		return tablebackup.ChangePut
	case c.Record.Expired:
		return tablebackup.ChangeExpire
	}
	return tablebackup.ChangeDelete
}
