// Package opaque lets package fsm keep private state inside a topology.Topology.
//
// The state machine must store its receipts with each version of the topology, but applications must not read or
// change them. Topology therefore embeds a Slot. A Slot has no exported fields or methods, so only code that can
// import this internal package can reach its value.
package opaque

// Slot holds one value. The zero Slot holds nil. Copying a struct that embeds a Slot also copies the value.
type Slot struct{ value any }

func (s *Slot) slot() *Slot { return s }

// Holder is a pointer to a struct that embeds a Slot.
type Holder interface{ slot() *Slot }

// Get returns the value in the holder's slot.
func Get(h Holder) any { return h.slot().value }

// Set replaces the value in the holder's slot. The caller must not have shared the holder yet.
func Set(h Holder, value any) { h.slot().value = value }
