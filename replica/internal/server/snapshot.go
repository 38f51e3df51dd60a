package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// A snapshot has its own stream, so that it does not delay replication. The stream consists of chunks,
// each preceded by its length in four big-endian bytes: a replication.SnapshotHeader, chunks of length-prefixed
// keys and values, and an empty chunk. The receiver then responds with one chunk. That is empty if it has
// installed the snapshot, and otherwise holds the reason. The sender's bytes travel in segments; see pacedConn.
const (
	snapshotChunkBytes    = 256 << 10
	maxSnapshotChunkBytes = 4 << 20
	// snapshotTimeout limits the time without progress, and the installation.
	snapshotTimeout = 30 * time.Second
	// installRetryInterval is the pause after an installation has found the disk full.
	installRetryInterval = time.Second
)

var errSnapshotRefused = errors.New("the replica no longer needs the snapshot")

func writeChunk(conn net.Conn, chunk []byte) error {
	if err := conn.SetWriteDeadline(time.Now().Add(snapshotTimeout)); err != nil {
		return err
	}
	length := binary.BigEndian.AppendUint32(nil, uint32(len(chunk))) //#nosec G115 -- at most maxSnapshotChunkBytes
	buffers := net.Buffers{length}
	if len(chunk) > 0 { // After the length of an empty chunk, the peer may close the stream.
		buffers = append(buffers, chunk)
	}
	_, err := buffers.WriteTo(conn)
	return err
}

// readChunk reads one chunk into buffer, which it may grow.
func readChunk(conn net.Conn, buffer []byte) ([]byte, error) {
	if err := conn.SetReadDeadline(time.Now().Add(snapshotTimeout)); err != nil {
		return nil, err
	}
	var header [4]byte
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(header[:])
	if length > maxSnapshotChunkBytes {
		return nil, wire.ErrMalformed
	}
	buffer = slices.Grow(buffer[:0], int(length))[:length]
	_, err := io.ReadFull(conn, buffer)
	return buffer, err
}

func (s *Server) sendSnapshot(snapshot *replication.OutgoingSnapshot) {
	ctx, cancel := context.WithCancel(s.ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		defer cancel()
		isObsolete := func() bool { return !s.engine.Replication.SnapshotWanted(snapshot) }
		_ = s.await(ctx, isObsolete) // Any result ends the transfer.
	})
	err := s.transferSnapshot(ctx, snapshot)
	if err != nil && ctx.Err() == nil {
		s.logger.Warn("sending a snapshot failed", "partition", snapshot.Partition, "node", snapshot.Node, "error", err)
	}
	cancel()
	watching.Wait()
	s.Inspect(func(e *engine.Engine) { e.Replication.SnapshotSent(snapshot) })
}

func (s *Server) transferSnapshot(ctx context.Context, snapshot *replication.OutgoingSnapshot) error {
	if !acquire(ctx, s.snapshotSlots) {
		return ctx.Err()
	}
	defer func() { <-s.snapshotSlots }()
	s.Inspect(func(e *engine.Engine) { e.Replication.SnapshotStarting(snapshot) })
	conn, err := s.config.Host.DialStream(ctx, snapshot.Node, snapshotProtocol)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	return exchangeSnapshot(conn, s.pacerFor(snapshot.Node), s.restOfNewCopy(), func(paced net.Conn) error {
		return s.writeSnapshot(ctx, paced, snapshot)
	})
}

func (s *Server) writeSnapshot(ctx context.Context, conn net.Conn, snapshot *replication.OutgoingSnapshot) error {
	if err := writeChunk(conn, snapshot.AppendTo(nil)); err != nil {
		return err
	}
	iterator, err := s.storage.NewPartialIterator(ctx, snapshot.Span, snapshot.Missing)
	if err != nil {
		return err
	}
	err = writeKeys(conn, iterator, snapshot.Span.Start, func(bytes int, next []byte) {
		s.Inspect(func(e *engine.Engine) { e.Replication.SnapshotProgress(snapshot, bytes, next) })
	})
	// An iterator that fails ends early, so the final chunk must wait for its error.
	if err := errors.Join(err, iterator.Close()); err != nil {
		return err
	}
	return writeChunk(conn, nil)
}

// writeKeys sends the keys from start on. It calls onChunk with the arguments of Node.SnapshotProgress.
func writeKeys(conn net.Conn, iterator kv.Iterator, start []byte, onChunk func(bytes int, next []byte)) error {
	var chunk []byte
	for valid := iterator.SeekGE(start); valid; {
		chunk = wire.AppendBytes(wire.AppendBytes(chunk, iterator.Key()), iterator.Value())
		valid = iterator.Next()
		if valid && len(chunk) < snapshotChunkBytes {
			continue
		}
		if err := writeChunk(conn, chunk); err != nil {
			return err
		}
		var next []byte
		if valid {
			next = iterator.Key()
		}
		onChunk(len(chunk), next)
		chunk = chunk[:0]
	}
	return nil
}

// pendingInstall is the Context of a replication.IncomingSnapshot.
type pendingInstall struct {
	file *storage.SnapshotFile
	done chan struct{}
}

func (s *Server) receiveSnapshot(stream rpc.Stream) {
	defer stream.Close()
	defer context.AfterFunc(s.ctx, func() { _ = stream.Close() })()
	err := s.storeSnapshot(&ackingConn{Conn: stream, rest: s.restOfNewCopy()})
	var reason []byte
	if err != nil {
		reason = []byte(err.Error())
	}
	err = errors.Join(err, writeChunk(stream, reason))
	if errors.Is(err, storage.ErrFull) {
		s.snapshotLackedRoom.Store(true)
		s.logger.Warn("receiving a snapshot failed", "node", stream.NodeID(), "error", err)
	} else if err != nil {
		s.logConnectionError("receiving a snapshot failed", stream.NodeID(), err)
	}
}

// storeSnapshot returns nil when the snapshot on conn is installed.
func (s *Server) storeSnapshot(conn net.Conn) error {
	header, err := readChunk(conn, nil)
	if err != nil {
		return err
	}
	snapshot, err := replication.NewIncomingSnapshot(header)
	if err != nil {
		return err
	}
	file, err := s.storage.NewSnapshotFile(snapshot.Span)
	if err != nil {
		return err
	}
	file.SetMissing(snapshot.Missing)
	if err := readKeys(conn, snapshot, file); err != nil {
		file.Discard()
		return err
	}

	install := &pendingInstall{file: file, done: make(chan struct{})}
	snapshot.Context = install
	s.lock()
	accepted := s.engine.Replication.OfferSnapshot(snapshot)
	s.unlock()
	if !accepted {
		file.Discard()
		return errSnapshotRefused
	}
	select {
	case <-install.done:
		return nil
	case <-s.ctx.Done():
		return errStopped
	}
}

func readKeys(conn net.Conn, snapshot *replication.IncomingSnapshot, file *storage.SnapshotFile) (err error) {
	var chunk []byte
	for {
		if chunk, err = readChunk(conn, chunk); err != nil {
			return err
		}
		if len(chunk) == 0 {
			return file.Finish()
		}
		for d := wire.NewDecoder(chunk); d.More(); {
			key, value := d.Bytes(), d.Bytes()
			if err := d.Err(); err != nil {
				return err
			}
			if err := errors.Join(snapshot.Observe(key, value), file.Add(key, value)); err != nil {
				return err
			}
		}
	}
}

func (s *Server) install(snapshot *replication.IncomingSnapshot) {
	if !s.saveCheckpoint() {
		return
	}
	install := snapshot.Context.(*pendingInstall)
	err := s.storage.Install(s.ctx, install.file)
	for storage.IsRetryable(err) && wakeup.Sleep(s.ctx, installRetryInterval) {
		err = s.storage.Install(s.ctx, install.file)
	}
	if err != nil {
		s.fail(fmt.Errorf("install a snapshot of %s: %w", topology.PartitionID(snapshot.Partition), err))
		return
	}
	s.Inspect(func(e *engine.Engine) { e.Replication.SnapshotInstalled(snapshot) })
	close(install.done)
	s.saveCheckpoint()
}
