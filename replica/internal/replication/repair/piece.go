package repair

import (
	"bytes"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Piece is the content of a span on another replica. An empty span means that the replica cannot help.
type Piece struct {
	span kv.Span
	// The content is that of one position from earliest to latest. The source does not read its AppliedState to find
	// out which, because that key may be damaged.
	earliest, latest replog.Position
	// items are length-prefixed keys and values.
	items []byte
}

// AppendTo appends the encoded piece to b.
func (p *Piece) AppendTo(b []byte) []byte {
	b = format.AppendSpan(b, p.span)
	b = replog.AppendPosition(replog.AppendPosition(b, p.earliest), p.latest)
	return wire.AppendBytes(b, p.items)
}

// DecodePiece reverses Piece.AppendTo. The result shares no memory with the input.
func DecodePiece(d *wire.Decoder) *Piece {
	p := &Piece{span: format.DecodeSpan(d), earliest: replog.DecodePosition(d), latest: replog.DecodePosition(d)}
	p.items = bytes.Clone(d.Bytes())
	return p
}

// HandleRequest starts to read the first piece of the wanted spans that is not known to be damaged.
func (p *Partition) HandleRequest(node string, wanted format.SpanSet) {
	r, applied := p.repairer, p.replica.Applied()
	readable := wanted.Within(p.span()).Without(p.DamagedSpans()...)
	if len(readable) == 0 || applied.IsReplaying() {
		r.env.SendPiece(p.index, node, &Piece{})
		return
	}
	r.env.StartRead(&Read{
		partition: p, node: node, maxBytes: r.config.PieceBytes, installs: p.replica.Installs(),
		piece: Piece{span: readable[0], earliest: applied.Position},
	})
}

// Read reads a piece for another replica. It implements replication.Lookup.
type Read struct {
	partition *Partition
	node      string
	// The read shortens the span of piece after maxBytes.
	piece    Piece
	maxBytes int
	// installs is Replica.Installs at the start.
	installs uint64
	// damage is what Run has found, or nil.
	damage *kv.DamageError
}

// IsLong reports true, because the read visits many keys.
func (*Read) IsLong() bool { return true }

// SkipIfAbandoned does nothing. The requester accepts a piece after its timeout too.
func (*Read) SkipIfAbandoned() {}

// Run reads storage. It may be called concurrently with the engine's methods. Damage is not an error.
func (r *Read) Run(store kv.Reader) (err error) {
	r.damage, err = kv.SplitDamage(kv.WithIterator(store, r.piece.span, r.collect))
	return err
}

func (r *Read) collect(iterator kv.Iterator) error {
	for valid := iterator.SeekGE(r.piece.span.Start); valid; valid = iterator.Next() {
		key := iterator.Key()
		if len(r.piece.items) >= r.maxBytes {
			r.piece.span.End = bytes.Clone(key)
			break
		}
		if isState := len(key) == format.KeyPrefixBytes && key[format.OrdinalBytes] == format.KindState; !isState {
			r.piece.items = wire.AppendBytes(wire.AppendBytes(r.piece.items, key), iterator.Value())
		}
	}
	return nil
}

// Finish sends the piece, or an empty one if the read is unusable. Call it after Run has succeeded.
func (r *Read) Finish() {
	p, piece := r.partition, &r.piece
	if r.damage != nil {
		p.repairer.ReportDamage(r.damage.Span)
	}
	// The read may have seen a drop, a snapshot, or the entries of another child of a split.
	wasReplaced := !p.replica.IsActive() || p.replica.Installs() != r.installs
	wasSplit := !format.SpanSet{p.span()}.Covers(piece.span)
	if len(p.DamagedSpans().Within(piece.span)) > 0 || r.damage != nil || wasReplaced || wasSplit {
		piece = &Piece{}
	} else {
		piece.latest = p.replica.Log().At(p.replica.Applicable())
	}
	p.repairer.env.SendPiece(p.index, r.node, piece)
}
