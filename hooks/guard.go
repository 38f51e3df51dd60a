package hooks

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// StopWithin is how long Run waits, after its context has ended, for functions of the
// application that do not heed theirs.
const StopWithin = 2 * time.Second

var errExited = errors.New("hooks: the hook ended its goroutine")

// guard runs user code on a goroutine of its own. A panic becomes an error, and so does
// the end of that goroutine (runtime.Goexit, as FailNow of a test does).
func guard(f func() error) (panicked bool, err error) {
	err = errExited
	var running sync.WaitGroup
	running.Go(func() {
		defer func() {
			if p := recover(); p != nil {
				panicked, err = true, fmt.Errorf("hooks: panic: %v\n%s", p, debug.Stack())
			}
		}()
		err = f()
	})
	running.Wait()
	return panicked, err
}

// await runs f and reports whether it has returned. StopWithin after the end of ctx it is left behind.
func await(ctx context.Context, f func()) bool {
	returned := make(chan struct{})
	var running sync.WaitGroup // ends with f, which may outlive the caller
	running.Go(func() { f(); close(returned) })
	if wakeup.Wait(ctx, returned) {
		return true
	}
	late, cancel := context.WithTimeout(context.Background(), StopWithin)
	defer cancel()
	return wakeup.Wait(late, returned)
}
