package register

import (
	"encoding/binary"
	"slices"

	"github.com/skshohagmiah/clusterkit/examples/internal/store"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/wire"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

// Handle answers a request. It is a wire.Handler.
func (r *Replica) Handle(kind byte, body []byte, reply wire.Reply) {
	q, err := decodeRequest(kind, body)
	var p *part
	if err == nil {
		err = plausible(&q)
	}
	if err == nil {
		p, err = r.part(q.partition)
	}
	if err != nil {
		reply(answerFailed, []byte(err.Error()))
		return
	}
	r.answer(p, &q, reply, true)
}

// HandleClient is Handle for programs outside the cluster, which ask what a Coordinator asks:
// copies of everything are for members.
func (r *Replica) HandleClient(kind byte, body []byte, reply wire.Reply) {
	if !slices.Contains(clientKinds, kind) {
		reply(answerFailed, []byte("register: this is for nodes of the cluster"))
		return
	}
	r.Handle(kind, body, reply)
}

// answer carries a request out if this member may. One for which this node is behind is tried
// again when it is not, but once only.
func (r *Replica) answer(p *part, q *request, reply wire.Reply, mayWait bool) {
	p.mu.RLock()
	verdict, config := r.verdict(p, q.number), p.config
	if verdict == answerOK && q.kind != kindConfig {
		kind, body, wait, err := r.carryOut(p, q)
		p.mu.RUnlock()
		finish := func() {
			if wait != nil {
				err = wait()
			}
			if err != nil {
				kind, body = answerFailed, []byte(err.Error())
			}
			reply(kind, body)
		}
		if wait == nil || !r.spawn(finish) {
			finish() // without room it holds up its stream, which is what there is too much of
		}
		return
	}
	p.mu.RUnlock()
	switch {
	case q.kind == kindConfig && config.Number > 0:
		reply(answerOK, config.Encode())
	case verdict == answerStale:
		reply(answerStale, config.Encode())
	case verdict != 0 || !mayWait:
		reply(answerNotReady, nil)
	case !r.spawn(func() {
		r.await(p, config.Number)
		r.answer(p, q, reply, false)
	}):
		reply(answerBusy, nil)
	}
}

// carryOut does what a request asks for. It returns the answer, and what to wait for before
// that may be given. The caller holds p.mu.
func (r *Replica) carryOut(p *part, q *request) (kind byte, body []byte, wait func() error, err error) {
	kind = answerOK
	switch q.kind {
	case kindPut:
		wait = r.put(q.record)
	case kindGet, kindBrief:
		return r.get(q)
	case kindDigest:
		body, err = r.digest(q)
	case kindFetch:
		body, err = r.fetch(q)
	case kindSynced:
		if p.synced != p.config.Number {
			kind = answerAbsent
		}
	}
	return kind, body, wait, err
}

// put makes a record visible. It is kept when wait returns.
func (r *Replica) put(record store.Record) (wait func() error) {
	k := cellKey{record.Partition, record.Key}
	f := r.flights.begin(k)
	w, err := r.cells.Apply(record)
	return func() error {
		if err == nil {
			err = w.Wait()
		}
		r.flights.end(k, f, err)
		return err
	}
}

// get returns a record, and what to wait for before it may be told.
func (r *Replica) get(q *request) (kind byte, body []byte, wait func() error, err error) {
	record, ok, err := r.cells.Get(q.partition, q.key)
	switch {
	case err != nil:
		return answerFailed, nil, nil, err
	case !ok:
		return answerAbsent, nil, nil, nil
	case q.kind == kindBrief && len(record.Value) > strangers.Large:
		return answerLong, binary.AppendUvarint(nil, uint64(len(record.Value))), nil, nil
	}
	return answerOK, store.AppendRecord(nil, &record), r.flights.find(cellKey{q.partition, q.key}), nil
}

// digest returns a page of records without their values. It need not wait for
// the disk: who copies keeps what it copies on its own.
func (r *Replica) digest(q *request) ([]byte, error) {
	page, err := r.cells.Page(q.partition, q.key, digestKeys)
	return encodeRecords(page), err
}

// fetch returns the records of some keys, or of the first of them.
func (r *Replica) fetch(q *request) ([]byte, error) {
	var b []byte
	for _, key := range q.keys {
		record, ok, err := r.cells.Get(q.partition, key)
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		if b = store.AppendRecord(b, &record); len(b) >= fetchBytes {
			break
		}
	}
	return b, nil
}
