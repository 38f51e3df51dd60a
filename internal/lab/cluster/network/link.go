package network

import (
	"encoding/binary"
	"math/rand/v2"
	"time"
)

// Link describes one direction between two hosts. The zero Link delivers every packet immediately.
type Link struct {
	// Cut drops every packet.
	Cut bool
	// BlockedPort drops TCP packets to this port, like a firewall. 0 blocks nothing.
	BlockedPort uint16
	// Loss, Duplicate and Corrupt are probabilities per packet. The kernel discards corrupt
	// TCP segments. Corrupt UDP datagrams reach the program.
	Loss, Duplicate, Corrupt float64
	// Delay applies to every packet. Jitter adds a random delay up to its value, which reorders packets.
	Delay, Jitter time.Duration
}

// Counts holds packet counters.
type Counts struct{ Sent, Lost, Duplicated, Corrupted, Delayed uint64 }

func (c *Counts) add(o Counts) {
	c.Sent += o.Sent
	c.Lost += o.Lost
	c.Duplicated += o.Duplicated
	c.Corrupted += o.Corrupted
	c.Delayed += o.Delayed
}

// wire is the state of one direction between two hosts.
type wire struct {
	link   Link
	counts Counts
	rng    *rand.Rand
}

// delivery describes how a packet arrives: n copies with their delays. If at is not 0, the
// switch flips the given bit of that byte.
type delivery struct {
	copies [2]time.Duration
	n      int
	at     int
	bit    byte
}

// decide chooses the delivery of a packet. It consumes the same random numbers for every Link,
// so that changing the Link does not shift later decisions.
func (w *wire) decide(size int) delivery {
	loss, dup, corruption := w.rng.Float64(), w.rng.Float64(), w.rng.Float64()
	jitter, duplicateJitter, position := w.rng.Float64(), w.rng.Float64(), w.rng.Uint64()
	w.counts.Sent++
	l := w.link
	if l.Cut || loss < l.Loss {
		w.counts.Lost++
		return delivery{}
	}
	wait := l.Delay + time.Duration(jitter*float64(l.Jitter))
	f := delivery{n: 1, copies: [2]time.Duration{wait}}
	if dup < l.Duplicate {
		f.n = 2
		f.copies[1] = wait + time.Duration(duplicateJitter*float64(l.Jitter))
		w.counts.Duplicated++
	}
	if corruption < l.Corrupt && size > headerBytes {
		//#nosec G115 -- the remainder is less than size
		f.at, f.bit = headerBytes+int(position%uint64(size-headerBytes)), 1<<(position>>32%8)
		w.counts.Corrupted++
	}
	if wait > 0 {
		w.counts.Delayed++
	}
	return f
}

const (
	// headerBytes is the size of the IPv4 and UDP headers, which are never corrupted.
	headerBytes = 28
	protocolUDP = 17
)

// corrupt flips a bit. It also clears the UDP checksum, so that the kernel delivers the datagram.
func corrupt(packet []byte, f delivery) {
	if f.at == 0 {
		return
	}
	packet[f.at] ^= f.bit
	start := int(packet[0]&0xf) * 4
	first := binary.BigEndian.Uint16(packet[6:8])&0x1fff == 0 // not a later fragment, which has no UDP header
	if packet[9] == protocolUDP && first && len(packet) >= start+8 {
		packet[start+6], packet[start+7] = 0, 0
	}
}

// tcpPort returns the destination port of an IPv4 TCP packet, or 0 for other packets.
func tcpPort(packet []byte) uint16 {
	const tcp = 6
	header := int(packet[0]&15) * 4
	if packet[9] != tcp || len(packet) < header+4 {
		return 0
	}
	return binary.BigEndian.Uint16(packet[header+2:])
}
