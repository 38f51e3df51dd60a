// Package simnet is an in-memory network for simulating a cluster in a
// testing/synctest bubble, in virtual time.
//
//	n := simnet.New(seed)
//	h := n.Host("10.0.0.1") // has Listen, ListenPacket and DialContext
//
// Streams behave as TCP does for a process. Data arrives in order after a delay, buffers are bounded,
// and packet loss appears as retransmission delay. The peer reads EOF after Close or Crash. It gets a
// connection reset instead if the crashed process had unread data, or after SetLinger(0).
// The end of a stream travels like data, and the peer's writes fail only once it has arrived. Unlike TCP,
// which accepts one more write after an orderly close, simnet fails the first.
//
// Packets behave like UDP: they can be delayed, reordered and dropped.
//
// Cut creates a one-way network partition between two hosts. Packets sent across it are dropped.
// Stream data is retransmitted, and arrives after Heal.
package simnet
