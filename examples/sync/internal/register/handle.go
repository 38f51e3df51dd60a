package register

import (
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

var errNodesOnly = errors.New("register: only cluster nodes may request this operation")

// Handle executes a request from a node. It blocks until the records that it wrote or returns
// are durable. If the request names a Config that the replica has not adopted yet, Handle first
// waits up to configWaitTimeout for it. The caller must not modify the values in the Response.
func (r *Replica) Handle(q *Request) Response {
	if err := q.validate(time.Now()); err != nil {
		return failure(err)
	}
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	default:
		return Response{Status: StatusBusy}
	}
	p, err := r.partition(q.Partition)
	if err != nil {
		return failure(err)
	}
	r.awaitConfig(p, q.ConfigNumber)
	response, waitDurable := r.execute(p, q)
	if waitDurable != nil {
		if err := waitDurable(); err != nil {
			return failure(err)
		}
	}
	return response
}

// HandleClient is Handle for programs outside the cluster. It rejects the state transfer
// operations, which would let a client list every key.
func (r *Replica) HandleClient(q *Request) Response {
	if q.Op != OpGet && q.Op != OpPut && q.Op != OpConfig {
		return failure(errNodesOnly)
	}
	return r.Handle(q)
}

// execute runs a request under the partition's current Config. If waitDurable is not nil, the
// caller must call it once before it sends the response.
func (r *Replica) execute(p *partitionState, q *Request) (response Response, waitDurable func() error) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if q.Op == OpConfig && p.config.Number > 0 {
		return Response{Status: StatusOK, Config: p.config}, nil
	}
	if status := r.admit(p, q.ConfigNumber); status != StatusOK {
		return Response{Status: status, Config: p.config}, nil
	}
	switch q.Op {
	case OpGet:
		return r.get(q)
	case OpPut:
		return Response{Status: StatusOK}, r.put(q.Record)
	case OpDigest:
		return r.digest(q), nil
	case OpFetch:
		return r.fetch(q), nil
	case OpSynced:
		if p.synced == p.config.Number {
			return Response{Status: StatusOK}, nil
		}
	}
	return Response{Status: StatusNotReady}, nil
}

// admit returns StatusOK if the replica may serve a request that was sent under the given
// Config number. The caller holds p.mu.
func (r *Replica) admit(p *partitionState, number uint64) Status {
	switch {
	case !p.hasAdopted(0):
		return StatusNotReady
	case r.disabled.noFencing && p.config.Has(r.self):
		return StatusOK
	case number < p.config.Number:
		return StatusStaleConfig
	case number > p.config.Number || !p.config.Has(r.self):
		return StatusNotReady
	}
	return StatusOK
}

// put makes a record visible. The record is durable when waitDurable returns nil.
func (r *Replica) put(record store.Record) (waitDurable func() error) {
	k := recordKey{record.Partition, record.Key}
	// Readers wait for the write that was registered last. That covers every visible record only
	// if writes are registered in the order in which they are applied.
	r.applyMu.Lock()
	write := r.pending.begin(k)
	commit, err := r.storage.Apply(record)
	r.applyMu.Unlock()
	return func() error {
		if err == nil {
			err = commit.Wait()
		}
		r.pending.end(k, write, err)
		return err
	}
}

// get reads a record. waitDurable is nil if the record is already durable.
func (r *Replica) get(q *Request) (response Response, waitDurable func() error) {
	record, found, err := r.storage.Get(q.Partition, q.Key)
	switch {
	case err != nil:
		return failure(err), nil
	case !found:
		return Response{Status: StatusNotFound}, nil
	case q.Brief && len(record.Value) > kvapi.LargeValue:
		return Response{Status: StatusTooLong, ValueSize: len(record.Value)}, nil
	}
	return Response{Status: StatusOK, Record: record}, r.pending.find(recordKey{q.Partition, q.Key})
}

// digest returns a page of records without their values. It does not wait for the disk, because
// the receiver makes the records that it copies durable itself.
func (r *Replica) digest(q *Request) Response {
	page, err := r.storage.Page(q.Partition, q.Key, digestKeys)
	if err != nil {
		return failure(err)
	}
	return Response{Status: StatusOK, Records: page}
}

// fetch returns the records of the requested keys in order, and stops after fetchBytes.
func (r *Replica) fetch(q *Request) Response {
	var records []store.Record
	size := 0
	for _, key := range q.Keys {
		record, found, err := r.storage.Get(q.Partition, key)
		if err != nil {
			return failure(err)
		}
		if !found {
			continue
		}
		records = append(records, record)
		size += len(record.Key) + len(record.Value)
		if size >= fetchBytes {
			break
		}
	}
	return Response{Status: StatusOK, Records: records}
}
