package store

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httputil"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Transfers
//
// Each attempt of a learner has a connection of its own. The learner sends a copyRequest as JSON. The primary responds
// with a body in HTTP's chunked encoding, and then with a copyResult as JSON, which says what the body is worth.

// maxJSONBytes limits a request and a result.
const maxJSONBytes = 4 << 10

var errNoLongerPrimary = errors.New("it is no longer the primary")

type copyRequest struct {
	Partition      int
	Epoch, Version uint64
	// These fields are the learner's progress.
	IsKnown          bool
	Complete, Newest position
}

type copyResult struct {
	// Error, if set, makes the body worthless.
	Error string
	// If IsCatchUp is true, the body has Changes entries. Otherwise it is the output of Save.
	IsCatchUp bool
	Changes   int
	// The body has every change up to From, and may have any up to To.
	From, To position
	// HasFailedChanges says that the primary's data may have changes without a number; see failedChange.
	HasFailedChanges bool
}

// fetch asks the primary for what the replica lacks, and writes the body of the response.
func (l *learner) fetch(ctx context.Context, have progress, body io.Writer) (result copyResult, err error) {
	t := l.transition
	conn, err := l.host.DialStream(ctx, t.Primary.ID, copyProtocol)
	if err != nil {
		return result, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	err = json.NewEncoder(conn).Encode(copyRequest{
		Partition: t.Partition, Epoch: t.Epoch, Version: t.Version,
		IsKnown: have.isKnown, Complete: have.complete, Newest: have.newest,
	})
	if err != nil {
		return result, err
	}
	in := bufio.NewReaderSize(conn, bufferBytes)
	if _, err := io.Copy(body, httputil.NewChunkedReader(in)); err != nil {
		return result, err
	}
	if err := json.NewDecoder(io.LimitReader(in, maxJSONBytes)).Decode(&result); err != nil {
		return result, unexpectedEOF(err)
	}
	if result.Error != "" {
		return result, errors.New(result.Error)
	}
	return result, nil
}

// serveCopy responds to the request of one learner.
func (s *Store) serveCopy(ctx context.Context, conn net.Conn) error {
	var request copyRequest
	if err := json.NewDecoder(io.LimitReader(conn, maxJSONBytes)).Decode(&request); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.goroutines.Go(func() {
		_, _ = io.Copy(io.Discard, conn) // It returns when the learner has given up.
		cancel()
	})

	out := bufio.NewWriterSize(conn, bufferBytes)
	chunks := httputil.NewChunkedWriter(out)
	body := bufio.NewWriterSize(chunks, bufferBytes) // The reader refuses a stream of tiny chunks.
	result, err := s.writeCopy(ctx, request, body, cancel)
	if err != nil {
		result = copyResult{Error: failures.PrintableError(err.Error())}
	}
	if err := errors.Join(body.Flush(), chunks.Close(), json.NewEncoder(out).Encode(result), out.Flush()); err != nil {
		return err
	}
	<-ctx.Done() // Closing first could reset the connection before the learner has read everything.
	return nil
}

// writeCopy writes what a learner lacks. It calls abandon if the connection fails.
func (s *Store) writeCopy(
	ctx context.Context, request copyRequest, body io.Writer, abandon func(),
) (result copyResult, err error) {
	if err := s.awaitPromotion(ctx, request); err != nil {
		return result, err
	}
	index := request.Partition
	p := s.lockPartition(index)
	result.From = p.lead(request.Epoch)
	result.To, result.HasFailedChanges = result.From, len(p.failed) > 0
	past, generation := s.history.snapshot(), s.generation
	s.mu.Unlock()

	have := progress{isKnown: request.IsKnown, complete: request.Complete, newest: request.Newest}
	missed, isCatchUp := past.missedBy(have, index, result.From)
	result.IsCatchUp, result.Changes = isCatchUp, len(missed)
	for _, encoded := range missed {
		if _, err := body.Write(encoded); err != nil {
			return result, err
		}
	}
	if !isCatchUp {
		if err := s.save(ctx, index, body, abandon); err != nil {
			return result, err
		}
		if result.To, result.HasFailedChanges, err = s.awaitNumbering(ctx, index); err != nil {
			return result, err
		}
	}

	// A loss from before the request counts too, until the cluster knows of it and has ended the epoch.
	if generation != s.ownership.StoreGeneration() || !s.isRegisteredIn(s.ownership.Topology()) {
		return result, errLostDuringCopy
	}
	return result, s.checkPrimary(request)
}

// awaitNumbering waits for the running call of Apply, because Save may have seen its changes before they have numbers.
// It returns the newest position then, and whether the partition has failed changes.
func (s *Store) awaitNumbering(ctx context.Context, index int) (newest position, hasFailedChanges bool, err error) {
	running := s.lockPartition(index).busySince
	s.mu.Unlock()
	err = s.await(ctx, index, func(p *partition) bool {
		newest, hasFailedChanges = p.progress.newest, len(p.failed) > 0
		return !p.isBusy() || !p.busySince.Equal(running)
	})
	return newest, hasFailedChanges, err
}

// awaitPromotion waits until this node knows the learner and has been promoted. From then on, each change is either at
// or before the position that the node reads next, or is sent to the learner.
func (s *Store) awaitPromotion(ctx context.Context, request copyRequest) error {
	ctx, cancel := context.WithTimeout(ctx, stuckTimeout)
	defer cancel()
	if err := s.ownership.WaitVersion(ctx, request.Version); err != nil {
		return fmt.Errorf("it has not heard of the learner: %w", err)
	}
	if err := s.checkPrimary(request); err != nil {
		return err
	}
	isPromoted := func(p *partition) bool { return p.promotedIn >= request.Epoch }
	if err := s.await(ctx, request.Partition, isPromoted); err != nil {
		return fmt.Errorf("it has not been promoted: %w", err)
	}
	return nil
}

// checkPrimary returns nil if this node is the primary in the epoch of a request.
func (s *Store) checkPrimary(request copyRequest) error {
	partitions := s.ownership.Topology().Partitions
	if request.Partition < 0 || request.Partition >= len(partitions) {
		return fmt.Errorf("it does not know %s", topology.PartitionID(request.Partition))
	}
	if p := partitions[request.Partition]; p.Primary != s.host.ID() || p.Epoch != request.Epoch {
		return errNoLongerPrimary
	}
	return nil
}

// save calls Save, and then checks that the database was not emptied before.
func (s *Store) save(ctx context.Context, index int, body io.Writer, abandon func()) error {
	err := s.calls.run(ctx, methodSave, index, func(c *call) error {
		return s.backend.Save(ctx, index, writerFunc(func(b []byte) (int, error) {
			defer c.showActivity()
			n, err := body.Write(b)
			if err != nil {
				abandon()
			}
			return n, err
		}))
	})
	if err != nil {
		return err
	}
	return s.bookmarks.verify(ctx)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }
