package exchange

import (
	"cmp"
	"sync"
	"time"
)

// Offers has lists of items that other nodes are about to take, by a key of type K. Set the exported fields before the
// first call. It is safe for concurrent use.
type Offers[K comparable, V any] struct {
	// Size returns the bytes of an item.
	Size func(V) int64
	// Idle is how long an offer lasts while no node asks for it.
	Idle time.Duration
	// Lifetime, if it is not 0, is how long an offer lasts at most.
	Lifetime time.Duration

	mu     sync.Mutex
	offers map[K]*offer[V]
}

type offer[V any] struct {
	items []V
	bytes int64 // the size of items
	// made is when Expire first saw the offer. touched is that time too, or when the offer was last asked for.
	made, touched time.Time
	ended         chan struct{} // closed when the offer ends
}

// Add appends items to an offer, which it creates if necessary. The result is closed when the offer ends.
func (s *Offers[K, V]) Add(key K, items ...V) (ended <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.offers == nil {
		s.offers = make(map[K]*offer[V])
	}
	o := s.offers[key]
	if o == nil {
		o = &offer[V]{ended: make(chan struct{})}
		s.offers[key] = o
	}
	o.items = append(o.items, items...)
	for _, item := range items {
		o.bytes += s.Size(item)
	}
	return o.ended
}

// Take passes the remaining items of an offer to use, and removes as many of the first ones as it returns. If there are
// none, Take ends the offer, and returns false.
func (s *Offers[K, V]) Take(key K, use func(items []V) (used int)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.offers[key]
	if o == nil || len(o.items) == 0 {
		s.end(key)
		return false
	}
	o.touched = time.Now()
	used := use(o.items)
	for _, item := range o.items[:used] {
		o.bytes -= s.Size(item)
	}
	clear(o.items[:used])
	o.items = o.items[used:]
	return true
}

// Withdraw ends an offer, if it exists.
func (s *Offers[K, V]) Withdraw(key K) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.end(key)
}

// end removes an offer, if it exists. The caller holds s.mu.
func (s *Offers[K, V]) end(key K) {
	if o := s.offers[key]; o != nil {
		close(o.ended)
		delete(s.offers, key)
	}
}

// Bytes returns the size of all items.
func (s *Offers[K, V]) Bytes() (total int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.offers {
		total += o.bytes
	}
	return total
}

// Expire ends the offers whose time is over, and returns the number of the others. Call it regularly. The time of an
// offer begins with the first call that sees it, because adding the items may have taken long.
func (s *Offers[K, V]) Expire() (remaining int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for key, o := range s.offers {
		o.made, o.touched = cmp.Or(o.made, now), cmp.Or(o.touched, now)
		if now.Sub(o.touched) >= s.Idle || (s.Lifetime > 0 && now.Sub(o.made) >= s.Lifetime) {
			s.end(key)
		}
	}
	return len(s.offers)
}
