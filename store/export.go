package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Backups
//
// "clusterkit backup" asks for one partition after the other. The primary keeps the output of Save in a spool, so that
// a slow reader holds no transaction of the database open. It sends the output only if it has been the primary from the
// beginning of Save to its end, with the same database. The output thus has every write that was acknowledged before.
// After any failure, the command asks for the whole partition again.

const (
	// heartbeatInterval is how often an export sends an empty line while Save runs, to keep its connections open.
	heartbeatInterval = 5 * time.Second
	// readerTimeout is how long an export waits for a client that does not read.
	readerTimeout = 5 * time.Minute
)

func layoutOf(t *topology.Topology) storebackup.Layout {
	return storebackup.Layout{Partitions: len(t.Partitions), Hash: t.Hash}
}

// checkSource returns ErrConflict unless a backup that has begun with source can continue in t.
func checkSource(t *topology.Topology, source storebackup.Source) error {
	switch {
	case t.Restore.ReplacesStore():
		return fsm.OutcomeConflict.Errorf("a restore of the store is unfinished: complete it, and back up again")
	case source.Layout != layoutOf(t):
		return fsm.OutcomeConflict.Errorf("the partitions were split during the backup: back up again")
	case source.LastRestore != t.PublishedRestore:
		return fsm.OutcomeConflict.Errorf("a restore has finished during the backup: back up again")
	}
	return nil
}

// serveExport serves POST /backup/store/export.
func (s *Store) serveExport(w http.ResponseWriter, r *http.Request) error {
	release, err := ckhttp.ReserveBytes(access.FromContext(r.Context()), maxRequestBytes)
	if err != nil {
		return err
	}
	defer release()
	var in storebackup.ExportRequest
	if err := ckhttp.DecodeJSON(w, r, &in, ckhttp.MaxJSON); err != nil {
		return err
	}
	t, err := s.host.API().BootstrappedTopology()
	if err != nil {
		return err
	}
	if in.Source == nil {
		source := storebackup.Source{Layout: layoutOf(t), LastRestore: t.PublishedRestore}
		if err := checkSource(t, source); err != nil {
			return err
		}
		return ckhttp.WriteOK(w, source)
	}
	return s.host.API().ServeStream(w, r, func(w http.ResponseWriter, r *http.Request) error {
		call, err := s.callPrimary(r.Context(), primaryRequest{Partition: in.Partition, Export: in.Source})
		if err != nil {
			return err
		}
		defer call.conn.Close()
		defer context.AfterFunc(r.Context(), func() { _ = call.conn.Close() })()
		relay(w, call.rest)
		return nil
	})
}

// relay sends lines as a response, until either side closes its connection. The client tells from the lines whether
// the response is complete.
func relay(w http.ResponseWriter, lines io.Reader) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no") // for nginx
	response := http.NewResponseController(w)
	send := writerFunc(func(b []byte) (int, error) {
		_ = response.SetWriteDeadline(time.Now().Add(readerTimeout)) // The writer need not have a deadline.
		n, err := w.Write(b)
		_ = response.Flush() // The next write reports a broken connection.
		return n, err
	})
	if _, err := send(nil); err == nil {
		_, _ = io.Copy(send, lines)
	}
}

// export writes a partition of which this node is the primary, as lines of storebackup.ExportLine.
func (s *Store) export(ctx context.Context, request *primaryRequest, to io.Writer) error {
	saved := &spool{dir: s.tempDir}
	defer saved.close()
	done := make(chan error, 1)
	s.goroutines.Go(func() { done <- s.saveForBackup(ctx, request, saved) })
	heartbeats := time.NewTicker(heartbeatInterval)
	defer heartbeats.Stop()
	for {
		select {
		case <-heartbeats.C:
			if _, err := io.WriteString(to, "\n"); err != nil {
				return err
			}
		case err := <-done:
			encoder := json.NewEncoder(to)
			if err == nil {
				err = writePieces(encoder, request.Partition, saved)
			}
			if err != nil {
				return encoder.Encode(storebackup.ExportLine{Error: failures.PrintableError(err.Error())})
			}
			return nil
		}
	}
}

// saveForBackup calls Save, and returns nil if the output is that of the partition's primary.
func (s *Store) saveForBackup(ctx context.Context, request *primaryRequest, to *spool) error {
	index, generation := request.Partition, s.ownership.StoreGeneration()
	check := func() error {
		if generation != s.ownership.StoreGeneration() {
			return errDataReplaced
		}
		if !s.ownership.Serves(index) {
			return errNoLongerPrimary
		}
		return s.checkPrimary(request.promotion()) // A split and a restore also begin a new epoch.
	}
	if err := check(); err != nil {
		return err
	}
	err := s.within(ctx, s.copyTimeout(), func(ctx context.Context) error {
		ctx, abandon := context.WithCancel(ctx)
		defer abandon()
		return s.save(ctx, index, to, abandon)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", s.host.ID(), err)
	}
	return check()
}

// copyTimeout limits the Save of a backup and the Load of a restore, as it does those of a copy.
func (s *Store) copyTimeout() time.Duration {
	return s.ownership.Topology().EffectiveSettings().CopyTimeout
}

// writePieces also fails if the spool has, in case Save has ignored that.
func writePieces(to *json.Encoder, partition int, saved *spool) error {
	piece := storebackup.Piece{Partition: partition}
	buffer := make([]byte, storebackup.PieceBytes)
	for !piece.IsLast {
		n, err := saved.Read(buffer)
		if piece.IsLast = errors.Is(err, io.EOF); err != nil && !piece.IsLast {
			return err
		}
		piece.Bytes = buffer[:n]
		if err := to.Encode(storebackup.ExportLine{Piece: piece}); err != nil {
			return err
		}
		piece.Offset += int64(n)
	}
	return nil
}
