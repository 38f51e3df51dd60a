package compare

import (
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

type addressedMessage struct {
	node string
	Message
}

// step is the kind of a Message.
type step byte

const (
	stepRequest  step = iota + 1 // to a replica
	stepDigest                   // to the primary, with the replica's digest
	stepRefusal                  // to the primary
	stepOutvoted                 // to a replica, with the majority's digest
)

// Message is one step of a comparison, on its way to another replica.
type Message struct {
	step    step
	request checksumRequest
	digest  digest
}

// AppendTo appends the encoded message to a packet.
func (m *Message) AppendTo(packet []byte) []byte {
	b := wire.AppendUint([]byte{byte(m.step)}, m.request.id)
	b = replog.AppendPosition(b, m.request.position)
	b = wire.AppendInt(wire.AppendBytes(b, m.request.from), m.request.maxBytes)
	b = wire.AppendUint(b, m.digest.sum)
	b = wire.AppendInt(wire.AppendBytes(b, m.digest.next), m.digest.bytes)
	return wire.AppendBytes(packet, b)
}

// DecodeMessage reverses Message.AppendTo. The result shares no memory with the packet.
func DecodeMessage(packet *wire.Decoder) Message {
	d := wire.NewDecoder(packet.Bytes())
	m := Message{
		step: step(d.Byte()),
		request: checksumRequest{
			id: d.Uint(), position: replog.DecodePosition(&d), from: string(d.Bytes()), maxBytes: d.Int(),
		},
		digest: digest{sum: d.Uint(), next: string(d.Bytes()), bytes: d.Int()},
	}
	if d.Finish() != nil || m.step < stepRequest || m.step > stepOutvoted {
		packet.Fail()
	}
	return m
}
