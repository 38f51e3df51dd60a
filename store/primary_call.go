package store

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Calls of a primary
//
// An operator may reach only one node, so that node passes each request of a backup or a restore on to the primary of
// its partition. A call has a connection of its own, with one line of JSON in each direction. An export continues with
// its pieces.

const (
	backupProtocol = "clusterkit/store/backup/1"

	// maxRequestBytes limits a request. It has room for a piece in base64.
	maxRequestBytes = 2 * storebackup.PieceBytes
	// primaryTimeout is how long a call looks for a primary that responds. The command then tries again.
	primaryTimeout = 8 * time.Second
	// retryInterval is the pause after a call or a commit has failed.
	retryInterval = 100 * time.Millisecond
)

// primaryRequest has at most one of Export and Restore. With neither, it only waits until the primary serves.
type primaryRequest struct {
	Partition      int
	Epoch, Version uint64
	Export         *storebackup.Source         `json:",omitempty"`
	Restore        *storebackup.RestoreRequest `json:",omitempty"`
}

// promotion returns the argument of awaitPromotion and checkPrimary.
func (r *primaryRequest) promotion() copyRequest {
	return copyRequest{Partition: r.Partition, Epoch: r.Epoch, Version: r.Version}
}

type primaryReply struct {
	// Refusal is an error that another attempt would repeat, and Failure is any other.
	Refusal, Failure string
	State            storebackup.State
	// IsUsed reports whether a replica on the primary's node is no longer that of a new partition.
	IsUsed bool
}

// primaryCall is a call that the primary has accepted. Its owner must close conn.
type primaryCall struct {
	primaryReply
	conn net.Conn
	rest *bufio.Reader // what follows the reply
}

// callPrimary sends a request to the primary of its partition, and waits for a failover if necessary.
// The error is ErrInvalid, ErrConflict after a refusal, or ErrUnavailable.
func (s *Store) callPrimary(ctx context.Context, request primaryRequest) (*primaryCall, error) {
	if request.Partition < 0 || request.Partition >= len(s.ownership.Topology().Partitions) {
		return nil, fsm.OutcomeInvalid.Errorf("the cluster has no partition %d", request.Partition)
	}
	ctx, cancel := context.WithTimeout(ctx, primaryTimeout)
	defer cancel()
	for {
		call, err := s.callPrimaryOnce(ctx, request)
		if err == nil || errors.Is(err, topology.ErrConflict) {
			return call, err
		}
		if !wakeup.Sleep(ctx, retryInterval) {
			return nil, fsm.OutcomeUnavailable.Errorf(`partition-%d has no primary that responds (%v): `+
				`see "clusterkit status"`, request.Partition, err)
		}
	}
}

func (s *Store) callPrimaryOnce(ctx context.Context, request primaryRequest) (_ *primaryCall, err error) {
	t := s.ownership.Topology()
	p := t.Partitions[request.Partition]
	request.Epoch, request.Version = p.Epoch, t.Version
	if p.Primary == "" {
		return nil, errors.New("it is offline")
	}
	conn, err := s.host.DialStream(ctx, p.Primary, backupProtocol)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	defer func() {
		if err != nil {
			_ = conn.Close()
		}
	}()
	if err := json.NewEncoder(conn).Encode(request); err != nil {
		return nil, err
	}
	call := &primaryCall{conn: conn, rest: bufio.NewReaderSize(conn, bufferBytes)}
	line, err := call.rest.ReadSlice('\n')
	if err := cmp.Or(err, json.Unmarshal(line, &call.primaryReply)); err != nil {
		return nil, err
	}
	switch {
	case call.Refusal != "":
		return nil, fsm.OutcomeConflict.Errorf("%s", call.Refusal)
	case call.Failure != "":
		return nil, fmt.Errorf("%s: %s", p.Primary, call.Failure)
	}
	return call, nil
}

// askPrimary is callPrimary for a request that has only a reply.
func (s *Store) askPrimary(ctx context.Context, request primaryRequest) (primaryReply, error) {
	call, err := s.callPrimary(ctx, request)
	if err != nil {
		return primaryReply{}, err
	}
	_ = call.conn.Close() // The reply is complete.
	return call.primaryReply, nil
}

// servePrimaryCall responds to one call.
func (s *Store) servePrimaryCall(ctx context.Context, conn net.Conn) error {
	var request primaryRequest
	if err := json.NewDecoder(io.LimitReader(conn, maxRequestBytes+maxJSONBytes)).Decode(&request); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.goroutines.Go(func() {
		_, _ = io.Copy(io.Discard, conn) // It returns when the caller has finished, or has given up.
		cancel()
	})

	state, err := s.handlePrimaryRequest(ctx, &request)
	reply := primaryReply{State: state, IsUsed: s.isUsed()}
	if errors.Is(err, topology.ErrConflict) {
		reply.Refusal = err.Error()
	} else if err != nil {
		reply.Failure = failures.PrintableError(err.Error())
	}
	if err := json.NewEncoder(conn).Encode(reply); err != nil {
		return err
	}
	if err == nil && request.Export != nil {
		if err := s.export(ctx, &request, conn); err != nil {
			return err
		}
	}
	<-ctx.Done() // Closing first could reset the connection before the caller has read everything.
	return nil
}

func (s *Store) handlePrimaryRequest(ctx context.Context, request *primaryRequest) (storebackup.State, error) {
	if err := s.awaitPromotion(ctx, request.promotion()); err != nil {
		return "", err
	}
	switch {
	case !s.ownership.Serves(request.Partition):
		return "", errNoLongerPrimary
	case request.Export != nil:
		return "", checkSource(s.ownership.Topology(), *request.Export)
	case request.Restore != nil:
		return s.continueRestore(ctx, request)
	}
	return "", nil
}
