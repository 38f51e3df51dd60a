package tablehttp

import "sync"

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
