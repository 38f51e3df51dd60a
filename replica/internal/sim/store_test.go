package sim

import (
	"bytes"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

type item struct{ key, value []byte }

// image is the sorted content of a store. It does not change once the store has published it.
type image []*item

func (m image) search(key []byte) (int, bool) {
	return slices.BinarySearchFunc(m, key, func(it *item, key []byte) int { return bytes.Compare(it.key, key) })
}

func (m image) bounds(span kv.Span) (start, end int) {
	start, _ = m.search(span.Start)
	end, _ = m.search(span.End)
	return start, end
}

func (m image) within(span kv.Span) image {
	start, end := m.bounds(span)
	return m[start:end]
}

func (m image) Get(key []byte) ([]byte, bool, error) {
	if i, found := m.search(key); found {
		return bytes.Clone(m[i].value), true, nil
	}
	return nil, false, nil
}

func (m image) NewIterator(span kv.Span) (kv.Iterator, error) {
	return &iterator{items: m.within(span)}, nil
}

// next lets an image stand in for a freshReader.
func (m image) next() image { return m }

// writer changes an unpublished image.
type writer struct{ image }

func (w *writer) Set(key, value []byte) {
	next := &item{key: bytes.Clone(key), value: bytes.Clone(value)}
	if i, found := w.search(key); found {
		w.image[i] = next
	} else {
		w.image = slices.Insert(w.image, i, next)
	}
}

func (w *writer) Delete(key []byte) {
	if i, found := w.search(key); found {
		w.image = slices.Delete(w.image, i, i+1)
	}
}

func (w *writer) DeleteRange(span kv.Span) {
	start, end := w.bounds(span)
	w.image = slices.Delete(w.image, start, end)
}

// iterator reuses its buffers, so a caller that keeps a key or a value sees it change.
type iterator struct {
	items      image
	index      int
	key, value []byte
}

func (it *iterator) moveTo(index int) bool {
	it.index = index
	clear(it.key)
	clear(it.value)
	if index < 0 || index >= len(it.items) {
		return false
	}
	it.key = append(it.key[:0], it.items[index].key...)
	it.value = append(it.value[:0], it.items[index].value...)
	return true
}

func (it *iterator) SeekGE(key []byte) bool {
	index, _ := it.items.search(key)
	return it.moveTo(index)
}

func (it *iterator) SeekLT(key []byte) bool {
	index, _ := it.items.search(key)
	return it.moveTo(index - 1)
}

func (it *iterator) Prev() bool    { return it.moveTo(it.index - 1) }
func (it *iterator) Next() bool    { return it.moveTo(it.index + 1) }
func (it *iterator) Key() []byte   { return it.key }
func (it *iterator) Value() []byte { return it.value }

func (it *iterator) Close() error {
	it.moveTo(len(it.items))
	return nil
}

// store holds the durable image, followed by the image after each batch that is not flushed.
type store struct {
	images []image
	// flushed is the number of batches in the durable image.
	flushed int
}

func (s *store) current() image { return s.images[len(s.images)-1] }

// written returns the number of batches in the current image.
func (s *store) written() int { return s.flushed + len(s.images) - 1 }

// flush makes the given number of batches durable.
func (s *store) flush(batches int) {
	if batches > s.flushed {
		s.images = s.images[batches-s.flushed:]
		s.flushed = batches
	}
}

// replace changes a span durably. It does not flush the keys outside the span.
func (s *store) replace(span kv.Span, items image) {
	for i, old := range s.images {
		start, end := old.bounds(span)
		s.images[i] = slices.Concat(old[:start], items, old[end:])
	}
}

// freshReader gives each read the next of several images, as if batches were written during a lookup.
type freshReader struct{ images []image }

func (r *freshReader) next() image {
	first := r.images[0]
	if len(r.images) > 1 {
		r.images = r.images[1:]
	}
	return first
}
