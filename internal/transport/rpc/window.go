package rpc

import "time"

const (
	// targetDelay is how long paced bytes may queue in the network. LEDBAT (RFC 6817) allows up to 100 ms.
	targetDelay = 50 * time.Millisecond

	minWindowBytes     = 2 << 10
	initialWindowBytes = 4 << 10
	maxWindowBytes     = 256 << 20
	// A gain is the growth per acknowledged byte. steadyGain is low, because each drain briefly empties the queue.
	startupGain = 3
	steadyGain  = 0.25
	// additiveBytes is added to a window once per round trip, so that the senders on a link converge to equal shares.
	additiveBytes = 512

	// drainInterval is how often a sender empties the queue to measure the path, as in the ProbeRTT state of BBR.
	drainInterval = 5 * time.Second
	// pathTimeout is how long a measurement of the path stays valid without confirmation.
	pathTimeout = 2 * drainInterval
)

// window limits the bytes in flight to one node. Once per round trip, its size becomes
//
//	size * (baseRTT + targetDelay) / RTT + additiveBytes
//
// That is the rule of FAST TCP (Wei et al., IEEE/ACM Transactions on Networking 14(6), 2006) with the delay target of
// LEDBAT. All senders on a link see the same queue, so their delays do not add up.
type window struct {
	bytes float64
	// baseRTT estimates the round-trip time without a queue.
	baseRTT time.Duration
	// onTargetAt is when the delay was last within the target. It is zero before the first sample.
	onTargetAt time.Time
	// steady is true once the delay has exceeded the target. Until then, the window grows as in slow start.
	steady bool
}

// ackSample describes the acknowledgement of one segment.
type ackSample struct {
	at    time.Time
	rtt   time.Duration
	bytes int
	// limited means that the sender has filled the window since it sent the segment.
	limited bool
}

// after returns the window after an acknowledgement.
func (w window) after(ack ackSample) window {
	// A delay that outlasts the drains comes from a longer route or from other traffic. Yielding would starve the copy.
	if ack.rtt < w.baseRTT || ack.at.Sub(w.onTargetAt) > pathTimeout {
		w.baseRTT = ack.rtt
	}
	delay := ack.rtt - w.baseRTT
	if delay <= targetDelay {
		w.onTargetAt = ack.at
	} else {
		w.steady = true
	}
	var gain float64
	switch {
	case w.steady || delay > targetDelay/2:
		gain = min(steadyGain, float64(targetDelay-delay)/float64(max(ack.rtt, 1))+additiveBytes/w.bytes)
	case delay > targetDelay/8:
		gain = 1
	default:
		gain = startupGain
	}
	if gain < 0 || ack.limited {
		w.bytes = min(max(w.bytes+gain*float64(ack.bytes), minWindowBytes), maxWindowBytes)
	}
	return w
}
