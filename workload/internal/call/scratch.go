package call

import "sync"

// A batch needs several slices with an element for each item. Without reuse, the collector took a third of its time.

// slicePool reuses slices. It is safe for concurrent use.
type slicePool[T any] struct{ pool sync.Pool }

// get returns an empty slice, which keeps its capacity when it is passed to put.
func (p *slicePool[T]) get() *[]T {
	if s, ok := p.pool.Get().(*[]T); ok {
		return s
	}
	return new([]T)
}

// getZeros is get for a slice of n zero values.
func (p *slicePool[T]) getZeros(n int) *[]T {
	s := p.get()
	if cap(*s) < n {
		*s = make([]T, n)
	}
	*s = (*s)[:n]
	return s
}

// put takes a slice back. Nothing may refer to its elements any longer.
func (p *slicePool[T]) put(s *[]T) {
	clear(*s)
	*s = (*s)[:0]
	p.pool.Put(s)
}

// scratch has the pools of a Service.
type scratch struct {
	items    slicePool[Item]
	itemRefs slicePool[*Item]
	tasks    slicePool[task]
	taskRefs slicePool[*task]
	// arguments and requests have different sizes, so each has its own pool.
	arguments, requests slicePool[byte]
}

// Batch has the items of one call of a function.
type Batch struct {
	// Items has a zero value for each item.
	Items []Item
	// Arguments is empty. The caller may append the arguments of the items to it.
	Arguments *[]byte

	items *[]Item
}

// NewBatch returns a batch of n items. Pass it to Free when its results have been read.
func (f *Function) NewBatch(n int) Batch {
	items := f.service.scratch.items.getZeros(n)
	return Batch{Items: *items, Arguments: f.service.scratch.arguments.get(), items: items}
}

// Free lets another call use the memory of b.
func (f *Function) Free(b Batch) {
	f.service.scratch.items.put(b.items)
	f.service.scratch.arguments.put(b.Arguments)
}
