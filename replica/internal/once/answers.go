package once

import (
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
)

// Errors of Find. The call changes nothing.
var (
	// ErrTooLate: the call was made before answers were forgotten, and may have been
	// carried out.
	ErrTooLate = errors.New("once: the call is too old to tell whether it was carried out")
	// ErrReused: the ID was used for another change.
	ErrReused = errors.New("once: another change had the same ID")
	// ErrDamaged: the bytes are not what AppendTo has written.
	ErrDamaged = errors.New("once: the remembered answers are damaged")
)

// Call names a change as its caller does. All that tell a repeat from a new call are
// the same in each.
type Call struct {
	ID string
	// Made is when the caller first made it, in a unit that the package does not care
	// about; the Horizon has the same.
	Made uint64
	// Sum is a hash of what the call asks for; for FindTurn, its turn.
	Sum uint64
}

// Answers are the remembered ones of a partition. The zero value is empty. Not safe
// for concurrent use.
type Answers struct {
	// Forgotten, if not nil, is called with each ID that is forgotten.
	Forgotten func(id string)

	horizon uint64
	byID    map[string]*answer
	oldest  byAge
}

type answer struct {
	Call
	answer []byte
	at     int // in the heap
}

// compare sorts by age. Calls of the same age go by their IDs, so that replicas agree.
func (k *answer) compare(other *answer) int {
	return cmp.Or(cmp.Compare(k.Made, other.Made), cmp.Compare(k.ID, other.ID))
}

// Find returns the first answer to a call that was carried out before. Found is false
// for a new one, whose answer is to be kept. The answer must not be changed.
func (a *Answers) Find(c Call) (first []byte, found bool, err error) {
	switch known := a.byID[c.ID]; {
	case known != nil && known.Sum != c.Sum:
		return nil, false, ErrReused
	case known != nil:
		return known.answer, true, nil
	case c.Made < a.horizon:
		return nil, false, ErrTooLate
	}
	return nil, false, nil
}

// FindTurn is Find where calls share an ID, one after the other: each has a higher Sum than the
// one before, and is not Made earlier. Who makes the next one waits no more for those before,
// which are ErrTooLate from then on.
func (a *Answers) FindTurn(c Call) (first []byte, found bool, err error) {
	switch known := a.byID[c.ID]; {
	case known == nil || known.Sum == c.Sum:
		return a.Find(c)
	case c.Sum < known.Sum || c.Made < known.Made:
		return nil, false, ErrTooLate
	}
	return nil, false, nil
}

// Has reports whether an answer is kept under an ID.
func (a *Answers) Has(id string) bool { return a.byID[id] != nil }

// Keep remembers the answer to a call that was found to be new, in the place of that to the turn
// before. It owns the bytes from now on. A call that the horizon has passed since is forgotten at once.
func (a *Answers) Keep(c Call, first []byte) {
	if c.Made < a.horizon {
		return
	}
	if k := a.byID[c.ID]; k != nil {
		k.Call, k.answer = c, first
		heap.Fix(&a.oldest, k.at)
		return
	}
	if a.byID == nil {
		a.byID = make(map[string]*answer)
	}
	k := &answer{c, first, len(a.oldest)}
	a.byID[c.ID] = k
	heap.Push(&a.oldest, k)
}

// Answer replaces the answer to a call that is kept.
func (a *Answers) Answer(id string, first []byte) {
	if k := a.byID[id]; k != nil {
		k.answer = first
	}
}

// Forget forgets the answers to calls that were made before the horizon, which never
// goes back. The log must say so: replicas that forget on their own differ.
func (a *Answers) Forget(horizon uint64) {
	a.horizon = max(a.horizon, horizon)
	for len(a.oldest) > 0 && a.oldest[0].Made < a.horizon {
		id := heap.Pop(&a.oldest).(*answer).ID
		if delete(a.byID, id); a.Forgotten != nil {
			a.Forgotten(id)
		}
	}
}

// Clone returns equal answers that share nothing that changes.
func (a *Answers) Clone() *Answers {
	c := &Answers{
		horizon: a.horizon, byID: make(map[string]*answer, len(a.oldest)), oldest: make(byAge, len(a.oldest)),
	}
	all := make([]answer, len(a.oldest))
	for i, k := range a.oldest {
		all[i] = *k
		c.oldest[i], c.byID[k.ID] = &all[i], &all[i]
	}
	return c
}

// Horizon returns the one up to which answers are forgotten.
func (a *Answers) Horizon() uint64 { return a.horizon }

// Oldest returns when the oldest call was made whose answer is remembered; false if there is none.
func (a *Answers) Oldest() (made uint64, ok bool) {
	if len(a.oldest) == 0 {
		return 0, false
	}
	return a.oldest[0].Made, true
}

// Limit forgets the oldest answers until no more than n are left, and refuses from
// then on whatever is as old as they were.
func (a *Answers) Limit(n int) {
	for len(a.oldest) > n {
		a.Forget(a.oldest[0].Made + 1)
	}
}

// Len returns how many answers are remembered.
func (a *Answers) Len() int { return len(a.oldest) }

// AppendTo appends the answers to b, for a snapshot: the same bytes for the same
// answers, on every replica.
func (a *Answers) AppendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, a.horizon)
	b = binary.AppendUvarint(b, uint64(len(a.oldest)))
	sorted := slices.Clone(a.oldest)
	slices.SortFunc(sorted, (*answer).compare)
	for _, k := range sorted {
		b = fields.Append(b, k.ID)
		b = binary.AppendUvarint(b, k.Made)
		b = binary.LittleEndian.AppendUint64(b, k.Sum)
		b = fields.Append(b, k.answer)
	}
	return b
}

// Read returns the answers that AppendTo has written, and what follows them in b. The
// answers do not refer to b.
func Read(b []byte) (*Answers, []byte, error) {
	r := fields.Reader{B: b}
	a := &Answers{horizon: r.Uvarint()}
	for n := r.Uvarint(); n > 0 && !r.Bad; n-- {
		c := Call{ID: string(r.Bytes()), Made: r.Uvarint()}
		if sum := r.Take(8); sum != nil {
			c.Sum = binary.LittleEndian.Uint64(sum)
		}
		first := slices.Clone(r.Bytes())
		if _, twice := a.byID[c.ID]; twice || c.Made < a.horizon {
			r.Bad = true
		}
		a.Keep(c, first)
	}
	if r.Bad {
		return nil, nil, ErrDamaged
	}
	return a, r.B, nil
}

// byAge is a heap, the oldest call first.
type byAge []*answer

func (h byAge) Len() int           { return len(h) }
func (h byAge) Less(i, j int) bool { return h[i].compare(h[j]) < 0 }
func (h byAge) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].at, h[j].at = i, j
}

// Push is for package heap.
func (h *byAge) Push(x any) { *h = append(*h, x.(*answer)) }

// Pop is for package heap.
func (h *byAge) Pop() any {
	last := len(*h) - 1
	k := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return k
}
