package protocol

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Version is the first byte of every request and response.
const Version = 7

// forClientFlag encodes Request.ForClient in the byte of the operation.
const forClientFlag = 0x80

func checkVersion(d *wire.Decoder) error {
	if found := d.Byte(); found != Version && d.Err() == nil {
		return version.Only(Version).Check("the peer uses the table protocol in version", int(found))
	}
	return nil
}

// AppendTo appends the encoded request to b. It encodes only the fields that the operation uses.
func (r *Request) AppendTo(b []byte) []byte {
	op := byte(r.Op)
	if r.ForClient {
		op |= forClientFlag
	}
	b = append(b, Version, op)
	b = wire.AppendInt(b, r.Partition)
	b = wire.AppendInt(b, r.PartitionCount)
	b = wire.AppendUint(b, r.TopologyVersion)
	b = wire.AppendUint(b, r.CatalogVersion)
	b = wire.AppendUint(b, uint64(r.Formats))
	b = wire.AppendBytes(b, r.Trace)
	b = appendList(b, r.Keys, (*Key).appendTo)
	switch r.Op {
	case OpGet:
		b = wire.AppendInt(b, r.ValueLimit)
	case OpGetStale:
		b = replog.AppendPosition(b, r.After)
		b = wire.AppendInt(b, r.ValueLimit)
	case OpGetForUpdate:
		b = wire.AppendUint(b, r.LockID)
		b = r.Priority.appendTo(b)
	case OpWatchKey:
		b = wire.AppendUint(b, r.Revision)
		b = replog.AppendPosition(b, r.After)
		b = wire.AppendBool(b, r.NoWait)
	case OpScan, OpChanges:
		b = r.Range.appendTo(b)
		b = replog.AppendPosition(b, r.After)
		b = wire.AppendBool(b, r.NoWait)
		if r.Op == OpChanges {
			b = r.Filter.appendTo(b)
		}
	case OpExport:
		b = wire.AppendUint(b, r.Export.Snapshot)
		b = wire.AppendBytes(b, r.Export.From)
		b = wire.AppendBytes(b, r.Export.Machine)
		b = wire.AppendUint(b, r.Export.Offset)
	case OpReadLog:
		b = replog.AppendPosition(b, r.After)
		b = replog.AppendPosition(b, r.Through)
	case OpReadLogs:
		b = r.Logs.appendTo(b)
	case OpWrite:
		b = r.Write.appendTo(b)
	case OpMethod:
		b = r.Write.appendTo(b)
		fallthrough
	case OpQuery, OpWatchQuery:
		b = wire.AppendBytes(b, r.Method.Name)
		b = wire.AppendBytes(b, r.Method.Argument)
		b = wire.AppendBool(b, r.Method.NeedsRevision)
		b = wire.AppendBytes(b, r.Method.Codecs)
		b = append(b, byte(r.Method.Condition))
		b = wire.AppendUint(b, r.Method.Revision)
	}
	return b
}

// Decode replaces r by the request in b. The request's byte slices point into b.
// The error is version.ErrIncompatible or wire.ErrMalformed. Decode does not call Validate.
func (r *Request) Decode(b []byte) error {
	d := wire.NewDecoder(b)
	if err := checkVersion(&d); err != nil {
		return err
	}
	op := d.Byte()
	*r = Request{Op: Op(op &^ forClientFlag), Partition: d.Int(), PartitionCount: d.Int(), TopologyVersion: d.Uint()}
	r.ForClient = op&forClientFlag != 0
	r.CatalogVersion = d.Uint()
	r.Formats = FormatSum(d.Uint())
	r.Trace = d.Text()
	r.Keys = makeItems[Key](&d)
	var table string
	for i := range r.Keys {
		if next := d.Bytes(); string(next) != table { // Most keys of a request share one string.
			table = string(next)
		}
		r.Keys[i] = Key{Table: table, Name: d.Text()}
	}
	switch r.Op {
	case OpGet:
		r.ValueLimit = d.Int()
	case OpGetStale:
		r.After = replog.DecodePosition(&d)
		r.ValueLimit = d.Int()
	case OpGetForUpdate:
		r.LockID = d.Uint()
		r.Priority.decode(&d)
	case OpWatchKey:
		r.Revision = d.Uint()
		r.After = replog.DecodePosition(&d)
		r.NoWait = d.Bool()
	case OpScan, OpChanges:
		r.Range.decode(&d)
		r.After = replog.DecodePosition(&d)
		r.NoWait = d.Bool()
		if r.Op == OpChanges {
			r.Filter.decode(&d)
		}
	case OpExport:
		r.Export = Export{Snapshot: d.Uint(), From: d.Bytes(), Machine: d.Text(), Offset: d.Uint()}
	case OpReadLog:
		r.After = replog.DecodePosition(&d)
		r.Through = replog.DecodePosition(&d)
	case OpReadLogs:
		r.Logs.decode(&d)
	case OpWrite:
		r.Write.decode(&d)
	case OpMethod:
		r.Write.decode(&d)
		fallthrough
	case OpQuery, OpWatchQuery:
		r.Method = Method{Name: d.Text(), Argument: d.Bytes(), NeedsRevision: d.Bool(), Codecs: d.Text()}
		r.Method.Condition = Condition(d.Byte())
		r.Method.Revision = d.Uint()
	}
	return d.Finish()
}

func appendList[T any](b []byte, items []T, appendItem func(*T, []byte) []byte) []byte {
	b = wire.AppendInt(b, len(items))
	for i := range items {
		b = appendItem(&items[i], b)
	}
	return b
}

// makeItems reads the length of a list of at most MaxItems, and allocates the list.
func makeItems[T any](d *wire.Decoder) []T {
	count := d.Count(2)
	if count > MaxItems {
		d.Fail()
	}
	if count == 0 || d.Err() != nil {
		return nil
	}
	return make([]T, count)
}

func (k *Key) appendTo(b []byte) []byte {
	return wire.AppendBytes(wire.AppendBytes(b, k.Table), k.Name)
}

func (k *Key) decode(d *wire.Decoder) { *k = Key{Table: d.Text(), Name: d.Text()} }

func (r *Range) appendTo(b []byte) []byte {
	b = wire.AppendBytes(b, r.Table)
	b = wire.AppendBytes(b, r.Prefix)
	b = wire.AppendBytes(b, r.Start)
	b = wire.AppendBool(b, r.Reverse)
	b = wire.AppendInt(b, r.Limit)
	b = wire.AppendBool(b, r.KeysOnly)
	return wire.AppendBool(b, r.OfLog)
}

func (r *Range) decode(d *wire.Decoder) {
	*r = Range{
		Table: d.Text(), Prefix: d.Text(), Start: d.Text(), Reverse: d.Bool(), Limit: d.Int(), KeysOnly: d.Bool(),
		OfLog: d.Bool(),
	}
}

func (w *Write) appendTo(b []byte) []byte {
	b = w.Scope.appendTo(b)
	b = wire.AppendUint(b, w.ReadEpoch)
	b = wire.AppendUint(b, w.LockID)
	b = appendList(b, w.Calls, (*Call).appendTo)
	b = appendList(b, w.Reads, (*Read).appendTo)
	b = appendList(b, w.Mutations, (*Mutation).appendTo)
	return w.Log.appendTo(b)
}

func (w *Write) decode(d *wire.Decoder) {
	w.Scope.decode(d)
	w.ReadEpoch = d.Uint()
	w.LockID = d.Uint()
	w.Calls = makeItems[Call](d)
	for i := range w.Calls {
		w.Calls[i].decode(d)
	}
	w.Reads = makeItems[Read](d)
	for i := range w.Reads {
		w.Reads[i].decode(d)
	}
	w.Mutations = makeItems[Mutation](d)
	for i := range w.Mutations {
		w.Mutations[i].decode(d)
	}
	w.Log.decode(d)
}

func (c *Call) appendTo(b []byte) []byte {
	b = append(b, c.ID[:]...)
	b = wire.AppendInt(b, c.Attempt)
	b = wire.AppendUint(b, c.Epoch)
	b = replog.AppendPosition(b, c.Since)
	b = wire.AppendBytes(b, c.IdempotencyKey)
	b = wire.AppendUint(b, c.Fingerprint)
	b = wire.AppendBytes(b, c.Result)
	b = wire.AppendBool(b, c.Failed)
	b = wire.AppendInt(b, c.Fence.Partition)
	return wire.AppendUint(b, c.Fence.Epoch)
}

func (c *Call) decode(d *wire.Decoder) {
	copy(c.ID[:], d.Fixed(len(c.ID)))
	c.Attempt = d.Int()
	c.Epoch = d.Uint()
	c.Since = replog.DecodePosition(d)
	c.IdempotencyKey = d.Text()
	c.Fingerprint = d.Uint()
	c.Result = d.Bytes()
	c.Failed = d.Bool()
	c.Fence = Fence{Partition: d.Int(), Epoch: d.Uint()}
}

func (r *Read) appendTo(b []byte) []byte {
	b = r.Key.appendTo(b)
	b = wire.AppendBool(b, r.IsRange)
	b = wire.AppendBytes(b, r.Start)
	b = wire.AppendBytes(b, r.End)
	return wire.AppendUint(b, r.Index)
}

func (r *Read) decode(d *wire.Decoder) {
	r.Key.decode(d)
	r.IsRange = d.Bool()
	r.Start = d.Text()
	r.End = d.Text()
	r.Index = d.Uint()
}

func (m *Mutation) appendTo(b []byte) []byte {
	b = m.Key.appendTo(b)
	b = wire.AppendBool(b, m.Delete)
	b = wire.AppendBytes(b, m.Value)
	b = wire.AppendDuration(b, m.TTL)
	b = wire.AppendBool(b, m.InheritsTTL)
	b = wire.AppendDuration(b, m.Remaining)
	b = wire.AppendDuration(b, time.Duration(m.Deadline))
	b = append(b, byte(m.Condition))
	return wire.AppendUint(b, m.Revision)
}

func (m *Mutation) decode(d *wire.Decoder) {
	m.Key.decode(d)
	m.Delete = d.Bool()
	m.Value = d.Bytes()
	m.TTL = d.Duration()
	m.InheritsTTL = d.Bool()
	m.Remaining = d.Duration()
	m.Deadline = int64(d.Duration())
	m.Condition = Condition(d.Byte())
	m.Revision = d.Uint()
}

// AppendTo appends the encoded response to b.
func (r *Response) AppendTo(b []byte) []byte {
	b = append(b, Version, byte(r.Status))
	b = wire.AppendBytes(b, r.Message)
	b = wire.AppendUint(b, r.TopologyVersion)
	b = wire.AppendUint(b, r.Epoch)
	b = replog.AppendPosition(b, r.Position)
	b = wire.AppendBool(b, r.More)
	b = wire.AppendUint(b, r.ReadIndex)
	b = wire.AppendDuration(b, r.Clock)
	b = wire.AppendUint(b, r.RestoredAt)
	b = wire.AppendUint(b, r.Revision)
	b = wire.AppendUint(b, r.LockID)
	b = wire.AppendInt(b, r.Call)
	b = wire.AppendBytes(b, r.Result)
	b = wire.AppendBool(b, r.Retried)
	b = appendList(b, r.Records, (*Record).appendTo)
	return appendList(b, r.Refusals, (*Refusal).appendTo)
}

func (r *Refusal) appendTo(b []byte) []byte {
	b = wire.AppendInt(b, r.Call)
	b = append(b, byte(r.Status))
	b = wire.AppendBytes(b, r.Message)
	b = wire.AppendBytes(b, r.Result)
	return wire.AppendUint(b, r.Revision)
}

func (r *Refusal) decode(d *wire.Decoder) {
	*r = Refusal{Call: d.Int(), Status: Status(d.Byte()), Message: d.Text(), Result: d.Bytes(), Revision: d.Uint()}
	if !r.Status.ConcernsCall() {
		d.Fail()
	}
}

// minRecordBytes is the size of an encoded Record whose fields are all zero.
const minRecordBytes = 9

// Decode replaces r by the response in b. The response's byte slices point into b.
// The error is version.ErrIncompatible or wire.ErrMalformed.
func (r *Response) Decode(b []byte) error {
	d := wire.NewDecoder(b)
	if err := checkVersion(&d); err != nil {
		return err
	}
	*r = Response{
		Status: Status(d.Byte()), Message: d.Text(), TopologyVersion: d.Uint(), Epoch: d.Uint(),
		Position: replog.DecodePosition(&d), More: d.Bool(), ReadIndex: d.Uint(), Clock: d.Duration(),
		RestoredAt: d.Uint(), Revision: d.Uint(), LockID: d.Uint(), Call: d.Int(), Result: d.Bytes(),
		Retried: d.Bool(),
	}
	if r.Status >= statusCount {
		d.Fail()
	}
	if count := d.Count(minRecordBytes); count > 0 {
		r.Records = make([]Record, count)
	}
	for i := range r.Records {
		r.Records[i] = Record{
			Name: d.Text(), Exists: d.Bool(), Expired: d.Bool(), Value: d.Bytes(), Revision: d.Uint(),
			TTL: d.Duration(), InheritsTTL: d.Bool(), Remaining: d.Duration(), Deadline: int64(d.Duration()),
		}
	}
	r.Refusals = makeItems[Refusal](&d)
	for i := range r.Refusals {
		r.Refusals[i].decode(&d)
	}
	return d.Finish()
}

func (r *Record) appendTo(b []byte) []byte {
	b = wire.AppendBytes(b, r.Name)
	b = wire.AppendBool(b, r.Exists)
	b = wire.AppendBool(b, r.Expired)
	b = wire.AppendBytes(b, r.Value)
	b = wire.AppendUint(b, r.Revision)
	b = wire.AppendDuration(b, r.TTL)
	b = wire.AppendBool(b, r.InheritsTTL)
	b = wire.AppendDuration(b, r.Remaining)
	return wire.AppendDuration(b, time.Duration(r.Deadline))
}
