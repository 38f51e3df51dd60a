package service

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// machineSnapshotWait is how long one OpExport waits for a snapshot that is being taken.
const machineSnapshotWait = time.Second

// machinePager is the pager of a state machine.
//
// Suppose that a machine needs 40 s to save its state, which is longer than any request may take. A goroutine therefore
// takes the snapshot, and the first 40 requests each get an empty page after a second. The later ones get the archive.
// The goroutine deletes the snapshot when the pager is closed or the node stops.
type machinePager struct {
	cancel context.CancelFunc
	// taken is closed when header and pages are set.
	taken chan struct{}
	// header has the fields that all pages share. If pages is nil, it is the refusal.
	header protocol.Response
	pages  *statedir.Pages
}

// openMachine starts to take the snapshot of a machine. It returns a pager, or nil and the refusal.
func (s *Service) openMachine(ctx context.Context, request *protocol.Request) (pager, protocol.Response) {
	before := s.submitExport(ctx, request).Response
	if before.Status != protocol.StatusOK {
		return nil, before
	}
	ctx, cancel := context.WithCancel(s.tasks.Context())
	p, ownRequest := &machinePager{cancel: cancel, taken: make(chan struct{})}, *request
	hasStarted := s.tasks.Go(func() {
		var export *machine.Export
		if export, p.header = s.exportMachine(ctx, &ownRequest, before.Epoch); export != nil {
			defer export.Close()
			p.pages = export.Pages()
		}
		close(p.taken)
		<-ctx.Done()
	})
	if !hasStarted {
		cancel()
		return nil, protocol.Response{Status: protocol.StatusRedirect, Message: "the node has stopped"}
	}
	return p, protocol.Response{}
}

// exportMachine returns a snapshot and the header of its pages, or nil and the refusal. As with tables, a second
// OpExport in the same epoch proves that this node was the primary all the time.
func (s *Service) exportMachine(
	ctx context.Context, request *protocol.Request, epoch uint64,
) (*machine.Export, protocol.Response) {
	export, err := s.machines.Export(ctx, request.Export.Machine, request.Partition, epoch)
	header := s.submitExport(ctx, request).Response
	hasChanged := header.Epoch != epoch || errors.Is(err, machine.ErrChanged) || ctx.Err() != nil
	refusal := protocol.Response{Status: protocol.StatusCompacted, TopologyVersion: s.node.Topology().Version}
	switch {
	case hasChanged:
		refusal.Message = "the primary has changed while it took the snapshot"
	case err != nil:
		refusal.Status, refusal.Message = protocol.StatusConflict, err.Error()
		refusal.Result = s.machines.EmptyArchive(request.PartitionCount)
	case header.Status != protocol.StatusOK:
		refusal.Message = header.Message
	default:
		header.ReadIndex, header.Message = export.Index, export.Checks.Difference()
		header.Revision = max(header.Revision, export.Index)
		return export, header
	}
	if export != nil {
		export.Close()
	}
	return nil, refusal
}

func (p *machinePager) readPage(ctx context.Context, position protocol.Export) (protocol.Response, error) {
	moreFollows := []protocol.Record{{}}
	select {
	case <-p.taken:
	case <-time.After(machineSnapshotWait):
		return protocol.Response{Records: moreFollows}, nil
	case <-ctx.Done():
		return protocol.Response{Records: moreFollows}, nil
	}
	page := p.header
	if p.pages == nil {
		return page, nil
	}
	data, isLast, err := p.pages.Read(position.Offset, exportPageBytes)
	if err != nil { // The replica may have moved away, and its directory with it.
		return protocol.Response{Status: protocol.StatusCompacted, Message: "read the snapshot: " + err.Error()}, nil
	}
	page.Result = data
	if !isLast {
		page.Records = moreFollows
	}
	return page, nil
}

// Close implements pager.
func (p *machinePager) Close() error {
	p.cancel()
	return nil
}
