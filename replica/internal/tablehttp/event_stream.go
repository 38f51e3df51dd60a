package tablehttp

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

const (
	// HeartbeatInterval is how often a watch sends a comment. It is below the idle timeouts of common proxies.
	HeartbeatInterval = 15 * time.Second
	// EventWriteTimeout ends a watch whose client has stopped reading.
	EventWriteTimeout = time.Minute
	// maxUnsentBytes is the size of the unsent events from which a watch waits for its client.
	maxUnsentBytes = 64 << 10
)

// eventStream carries server-sent events from the goroutine of a watch to that of writeTo. An event wakes the
// writer immediately. The events that arrive before the writer runs, or during a write, share the next write.
type eventStream struct {
	// held counts the unsent events.
	held *policy.Reservation
	// wake tells the writer that there are events. It is closed after the last one.
	wake chan struct{}
	// maxIDBytes is the result of maxEventIDBytes.
	maxIDBytes int

	mu sync.Mutex
	// next is what the writer takes next.
	next eventBatch
	// cursors encodes the IDs that do not wait for the writer.
	cursors watch.CursorEncoder
	// unsent is the size of next and of the current write, as held counts it. sent signals that it has fallen.
	unsent int
	sent   sync.Cond
	// hasEnded means that writeTo has returned.
	hasEnded bool
}

// eventBatch is the content of one write.
type eventBatch struct {
	// text is nil while there are no events, so that an idle watch holds no buffer.
	text *[]byte
	// counted is the batch's part of eventStream.unsent.
	counted int
	// cursor is zero, unless the writer must add it as the ID of the last event.
	cursor watch.Cursor
}

func newEventStream(ctx context.Context, maxIDBytes int) *eventStream {
	s := &eventStream{held: policy.NewReservation(ctx), wake: make(chan struct{}, 1), maxIDBytes: maxIDBytes}
	s.sent.L = &s.mu
	return s
}

// send queues an event whose cursor may be zero, and waits while too much is unsent. appendLines appends the lines of
// the event. If the event alone exceeds the client's limit, send drops it and returns ErrTooManyBytes.
func (s *eventStream) send(cursor watch.Cursor, appendLines func([]byte) []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.add(cursor, appendLines, s.held)
	if err != nil && s.unsent > 0 {
		s.awaitUnsent(0)
		err = s.add(cursor, appendLines, s.held)
	}
	s.awaitUnsent(maxUnsentBytes)
	return err
}

// sendExempt queues a short event without a cursor, whatever the client's limit is.
func (s *eventStream) sendExempt(appendLines func([]byte) []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.add(watch.Cursor{}, appendLines, nil) // A nil reservation has no limit.
}

// add appends an event to the next batch if it fits in held. The caller holds the mutex.
func (s *eventStream) add(cursor watch.Cursor, appendLines func([]byte) []byte, held *policy.Reservation) error {
	batch := &s.next
	if batch.text == nil {
		batch.text = eventBuffers.take()
	}
	if cursor.IsZero() {
		batch.addLastID(s.maxIDBytes)
	}
	text := appendLines(*batch.text)
	if !cursor.IsZero() && cursor.Partitions() <= maxPartitionsForEachID {
		text = appendIDLine(text, &s.cursors, cursor, s.maxIDBytes)
		cursor = watch.Cursor{}
	}
	text = append(text, '\n')
	size := len(text) - len(*batch.text)
	if err := held.Grow(size); err != nil {
		return err
	}
	if held == s.held {
		batch.counted += size
		s.unsent += size
	}
	*batch.text, batch.cursor = text, cursor
	wakeup.Signal(s.wake)
	return nil
}

// addLastID gives the last event its ID, if it still lacks that.
func (b *eventBatch) addLastID(maxIDBytes int) {
	if !b.cursor.IsZero() {
		lines := (*b.text)[:len(*b.text)-len("\n")]
		*b.text = append(appendIDLine(lines, new(watch.CursorEncoder), b.cursor, maxIDBytes), '\n')
		b.cursor = watch.Cursor{}
	}
}

// awaitUnsent waits until at most limit bytes are unsent, or the writer has left. The caller holds the mutex.
func (s *eventStream) awaitUnsent(limit int) {
	for s.unsent > limit && !s.hasEnded {
		s.sent.Wait()
	}
}

// close makes writeTo return after the queued events. No event may follow.
func (s *eventStream) close() { close(s.wake) }

// writeTo writes events and heartbeats until the stream is closed or a write fails. The heartbeats also keep the
// write deadline from passing while the watch is idle.
func (s *eventStream) writeTo(w http.ResponseWriter) {
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.hasEnded = true
		s.sent.Signal()
	}()
	controller := http.NewResponseController(w)
	write := func(text []byte) bool {
		// This replaces the server's WriteTimeout. A writer without deadlines has no timeout to replace.
		_ = controller.SetWriteDeadline(time.Now().Add(EventWriteTimeout))
		_, err := w.Write(text) //#nosec G705 -- the content type is text/event-stream
		return err == nil && controller.Flush() == nil
	}
	heartbeat := []byte(": heartbeat\n\n")
	ticker := time.NewTicker(HeartbeatInterval)
	defer ticker.Stop()
	for ok := write(heartbeat); ok; {
		select {
		case <-ticker.C:
			ok = write(heartbeat)
		case _, isOpen := <-s.wake:
			ok = isOpen && s.writeBatch(write)
		}
	}
}

// writeBatch writes the queued events, and reports whether that has succeeded.
func (s *eventStream) writeBatch(write func([]byte) bool) bool {
	s.mu.Lock()
	batch := s.next
	s.next = eventBatch{}
	s.mu.Unlock()
	if batch.text == nil {
		return true
	}
	defer eventBuffers.release(batch.text)
	batch.addLastID(s.maxIDBytes)
	if !write(*batch.text) {
		return false
	}
	s.held.Shrink(batch.counted)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsent -= batch.counted
	s.sent.Signal()
	return true
}
