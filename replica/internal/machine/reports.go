package machine

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
)

const (
	// progressInterval is how often a sender looks for progress. It sends any other change immediately.
	progressInterval = 200 * time.Millisecond
	// reportPausePerReplica is the pause after a list, for each of its elements.
	reportPausePerReplica = 100 * time.Microsecond
	// reportRefreshInterval is the time after which a sender repeats a list, in case its stream has broken unnoticed.
	reportRefreshInterval = 5 * time.Second
	// reportRetryInterval is the pause after a failure of the stream.
	reportRetryInterval = 200 * time.Millisecond
)

// replicaID identifies the replicas of one machine in one partition.
type replicaID struct {
	Storage   string
	Created   uint64
	Partition int
}

func (r *replica) id() replicaID {
	return replicaID{Storage: r.machine.storage, Created: r.machine.record.Created, Partition: r.partition}
}

// replicaReport is the form of a report on a stream.
type replicaReport struct {
	ID     replicaID
	Report progress.Report
}

// reportSet has the reports of one node for another. It is immutable.
type reportSet map[replicaID]progress.Report

// reportExchange carries the reports of followers to their primaries.
//
// Suppose that node-2 follows node-1 in five partitions. Whenever one of its reports changes, it sends all five, and
// node-1 replaces what it had. A lost message or a new stream therefore needs no special handling.
type reportExchange struct {
	manager *Manager
	// senders has one for each primary of a local follower. Only the monitor uses the map.
	senders map[string]*reportSender

	mu sync.Mutex
	// received has the last list of each node, and streams the stream on which it has arrived.
	received map[string]reportSet
	streams  map[string]*netutil.JSONStream
}

// reportSender sends the latest reports to one node.
type reportSender struct {
	latest  atomic.Pointer[reportSet]
	changed chan struct{}
	stop    context.CancelFunc
}

func newReportExchange(manager *Manager) *reportExchange {
	return &reportExchange{
		manager: manager, senders: make(map[string]*reportSender),
		received: make(map[string]reportSet), streams: make(map[string]*netutil.JSONStream),
	}
}

// publish replaces the reports for all nodes. It takes ownership of the sets, and does not block.
func (x *reportExchange) publish(ctx context.Context, byPrimary map[string]reportSet) {
	for node, sender := range x.senders {
		if byPrimary[node] == nil {
			sender.stop()
			delete(x.senders, node)
		}
	}
	for node, reports := range byPrimary {
		sender := x.senders[node]
		if sender == nil {
			senderCtx, stop := context.WithCancel(ctx)
			sender = &reportSender{changed: make(chan struct{}, 1), stop: stop}
			sender.latest.Store(&reports)
			x.senders[node] = sender
			x.manager.spawn(func() { x.send(senderCtx, node, sender) })
		} else if previous := sender.latest.Load(); !maps.Equal(*previous, reports) {
			sender.latest.Store(&reports)
			if !maps.EqualFunc(*previous, reports, hasSameStanding) {
				wakeup.Signal(sender.changed)
			}
		}
	}
}

// hasSameStanding reports whether two reports differ only in the progress that every command makes.
func hasSameStanding(a, b progress.Report) bool {
	return a.Epoch == b.Epoch && a.Session == b.Session && a.Activity == b.Activity && a.IsSuspect == b.IsSuspect
}

func (x *reportExchange) send(ctx context.Context, node string, sender *reportSender) {
	for {
		// A failure needs no message: the engine has its own streams to that node, and reports those.
		stream, err := x.manager.request(ctx, node, peerRequest{Kind: requestReports})
		if err == nil {
			sender.stream(ctx, stream)
			stream.Close()
		}
		if !wakeup.Sleep(ctx, reportRetryInterval) {
			return
		}
	}
}

// stream returns when the connection has failed, or ctx is done.
func (s *reportSender) stream(ctx context.Context, stream *netutil.JSONStream) {
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	var sent *reportSet
	var sentAt time.Time
	for {
		if latest := s.latest.Load(); latest != sent || time.Since(sentAt) >= reportRefreshInterval {
			var list []replicaReport
			for id, report := range *latest {
				list = append(list, replicaReport{ID: id, Report: report})
			}
			sent, sentAt = latest, time.Now()
			if stream.Send(list) != nil || !wakeup.Sleep(ctx, time.Duration(len(list))*reportPausePerReplica) {
				return
			}
		}
		select {
		case <-s.changed:
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// receive stores the lists of a node until its stream ends. It then forgets them, so that a node which has gone silent
// slows no primary.
func (x *reportExchange) receive(stream *netutil.JSONStream, node string) {
	x.mu.Lock()
	x.streams[node] = stream
	x.mu.Unlock()
	for isCurrent := true; isCurrent; {
		var list []replicaReport
		err := stream.Receive(&list)
		reports := make(reportSet, len(list))
		for _, element := range list {
			reports[element.ID] = element.Report
		}

		x.mu.Lock()
		switch {
		case x.streams[node] != stream: // A delayed list must not replace a later one.
			isCurrent = false
		case err != nil:
			isCurrent = false
			delete(x.streams, node)
			delete(x.received, node)
		default:
			x.received[node] = reports
		}
		x.mu.Unlock()
		x.manager.wakeMonitor()
	}
}

// latest returns the last list of each node. The caller owns the outer map.
func (x *reportExchange) latest() map[string]reportSet {
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.received)
}
