// Package salvage keeps a store working while some of its sstables are damaged.
//
// Suppose that a block with the keys g to m goes bad. The next read of h fails, and the Tracker finds a defect in
// [f, n). Reads outside that span continue, and so do all writes. A key that is written again is readable again.
// Usually the engine now fetches [f, n) from another replica, the Exciser replaces the span, and the damage is over.
//
// Pebble can neither compact nor split a file with a bad block. The store keeps such a file while it can, because the
// error may be temporary. But the file may get in the way: a repair replaces only [f, j), or no repair comes and L0
// has grown to 8 sublevels. The Exciser then quarantines the defect. It removes [f, n) from pebble, puts back the
// values that it can prove to be current, and lists the span in the file DAMAGE. That span is a hole.
//
//	           a read fails              quarantine
//	intact ------------------> defect ----------------> hole
//	   ^                         |                        |
//	   +-- the file is readable -+                        |
//	   +-- replaced or discarded +------------------------+
//
// A restart forgets a defect until a read meets it again. A hole is durable, and never ends by itself. In both, a
// lookup returns the current value or a *kv.DamageError, and never an older value or a false absence.
//
// Three types do the work, and each uses only those before it:
//
//   - Tracker knows the defects and the holes.
//   - Exciser replaces spans, and quarantines the defects in its way.
//   - Healer runs in the background, and decides when a defect has blocked compactions for too long.
//
// They reach the store through the interfaces in host.go. All their exported methods may be called concurrently.
package salvage
