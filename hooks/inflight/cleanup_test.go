package inflight

import (
	"context"
	"errors"
	"testing"
)

// A node writes to an unbounded number of keys, so Writes must keep a key's lock only while it is in use.
func TestEnd_DeletesUnusedKeyLock(t *testing.T) {
	var writes Writes
	_, w, err := writes.Begin(t.Context(), 1, "key")
	if err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := writes.Begin(canceled, 1, "key"); !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled Begin: got %v, want context.Canceled", err)
	}
	if got := len(writes.keyLocks); got != 1 {
		t.Fatalf("key locks during the write = %d, want 1", got)
	}

	writes.End(w)
	if got := len(writes.keyLocks); got != 0 {
		t.Errorf("key locks after End = %d, want 0", got)
	}
	if got := len(writes.running); got != 0 {
		t.Errorf("partitions with writes in flight after End = %d, want 0", got)
	}
}
