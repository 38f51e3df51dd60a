package tablehttp

import (
	"math/bits"
	"sync"
)

// bufferPool reuses the memory of responses.
type bufferPool struct {
	// maxBytes is the capacity of the largest buffer that the pool keeps.
	maxBytes int
	free     sync.Pool
}

var (
	// pageBuffers are for the requests that have reserved maxListBytes.
	pageBuffers = bufferPool{maxBytes: 2 * maxListBytes}
	// eventBuffers are separate, so that a watch whose client stops reading does not hold the memory of a page.
	eventBuffers = bufferPool{maxBytes: 4 * maxUnsentBytes}
)

// take returns an empty buffer.
func (p *bufferPool) take() *[]byte {
	if buffer, ok := p.free.Get().(*[]byte); ok {
		return buffer
	}
	return new([]byte)
}

// release lets another response use a result of take.
func (p *bufferPool) release(buffer *[]byte) {
	if cap(*buffer) <= p.maxBytes {
		*buffer = (*buffer)[:0]
		p.free.Put(buffer)
	}
}

// sizedBuffers has a pool for each power of two. A request thus gets at most twice the memory that it has asked for.
var sizedBuffers [24]sync.Pool

// borrowBuffer returns an empty buffer for the JSON form of values with about the given size. After recycle,
// another request may use it.
func borrowBuffer(size int) (_ []byte, recycle func()) {
	const usualOverhead = 128
	size += usualOverhead
	class := bits.Len(uint(size)) //#nosec G115 -- a size is positive
	if class >= len(sizedBuffers) {
		return make([]byte, 0, size), func() {}
	}
	buffer, ok := sizedBuffers[class].Get().(*[]byte)
	if !ok {
		buffer = new(make([]byte, 0, 1<<class))
	}
	return *buffer, func() { sizedBuffers[class].Put(buffer) }
}
