package register

import "sync"

// cellKey names a register.
type cellKey struct {
	partition int
	key       string
}

// flight is a record on its way to the disk.
type flight struct {
	done chan struct{}
	err  error // valid once done is closed
}

// flights knows which records can be seen and are not on disk yet: nobody may
// be told of one before it cannot be lost any more.
type flights struct {
	mu sync.Mutex
	of map[cellKey]*flight // the last one for each
}

// begin announces a record, before it can be seen.
func (f *flights) begin(k cellKey) *flight {
	fl := &flight{done: make(chan struct{})}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.of[k] = fl
	return fl
}

// end says what became of it.
func (f *flights) end(k cellKey, fl *flight, err error) {
	fl.err = err
	close(fl.done)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.of[k] == fl && err == nil { // otherwise whoever reads it must go on failing
		delete(f.of, k)
	}
}

// find returns what a reader that has seen the record must wait for; nil when it is on disk.
func (f *flights) find(k cellKey) (wait func() error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fl := f.of[k]
	if fl == nil {
		return nil
	}
	return func() error { <-fl.done; return fl.err }
}
