package store

// initialCredit lets a short catch-up confirm new changes immediately, as if it had already applied this many.
const initialCredit = 2048

// backlog holds back the changes that reach a learner during its copy. Store.mu guards its fields.
//
// The learner confirms a held change immediately, so a copy of ten minutes slows no write. That is safe, because the
// learner cannot become the primary until it has applied them all, and starts again after any failure.
//
// After the copy, the learner must apply the backlog faster than it grows. Larger batches usually suffice. If they do
// not, it confirms only one new change for every two that it has applied, which slows the writers until it is in sync.
type backlog struct {
	changes spool
	count   int // of the changes that the learner has not applied

	isDraining  bool
	credit      int
	unconfirmed []receipt // oldest first
}

// add holds a change back. The caller must then call changes.spill.
func (b *backlog) add(e *entry, r receipt) {
	b.changes.appendFunc(func(memory []byte) []byte { return appendEntry(memory, e) })
	b.count++
	if !b.isDraining {
		r.confirm(replyStored)
		return
	}
	b.unconfirmed = append(b.unconfirmed, r)
	b.earn(0)
}

// earn records that the learner has applied some changes, and confirms as many new ones as that allows.
func (b *backlog) earn(applied int) {
	for b.credit += applied; b.credit >= 2 && len(b.unconfirmed) > 0; b.credit -= 2 {
		b.unconfirmed[0].confirm(replyStored)
		b.unconfirmed = b.unconfirmed[1:]
	}
}

// stopDraining confirms all changes. Either the learner has applied them, or its next copy will have them.
func (b *backlog) stopDraining() {
	for _, r := range b.unconfirmed {
		r.confirm(replyStored)
	}
	b.isDraining, b.unconfirmed = false, nil
}
