package clustertest

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// stallTimeout is the real time after which virtual time counts as stopped, if it has not advanced by a heartbeat.
	stallTimeout = 30 * time.Second
	heartbeat    = 10 * time.Millisecond
	// stallChecks divides stallTimeout, so that one long pause of the process does not count as a stall.
	stallChecks = 30
	// maxStackBytes limits the stacks of all goroutines.
	maxStackBytes = 16 << 20
)

// stallingStack matches the stack of a goroutine that waits in a way which stops virtual time.
var stallingStack = regexp.MustCompile(
	`goroutine \d+ \[(sync\.(RW)?Mutex|IO wait|select,|chan \w+,).*synctest bubble.*\n(.+\n)+`)

// inVirtualTime returns the result of a test that runs in a synctest bubble. It deals with two habits of code that was
// not written for a bubble: it tolerates goroutines that never exit, and returns an error if virtual time stops.
func inVirtualTime(t *testing.T, timeout time.Duration, test func(*testing.T) error) error {
	var hasAdvanced atomic.Bool
	result := make(chan error, 1)
	var run sync.WaitGroup // A bubble whose time has stopped is abandoned.
	run.Go(func() {
		outcome := make(chan error, 1)
		defer func() {
			if r := recover(); r != nil && !strings.Contains(fmt.Sprint(r), "blocked goroutines remain") {
				panic(r)
			}
			result <- <-outcome
		}()
		bubble.Test(t, func(t *testing.T) {
			err := errors.New("the check has ended early: see the error above")
			defer func() { outcome <- err }()
			ctx, cancel := context.WithCancel(context.Background())
			var beats sync.WaitGroup
			t.Cleanup(beats.Wait)
			t.Cleanup(cancel)
			beats.Go(func() {
				for wakeup.Sleep(ctx, heartbeat) {
					hasAdvanced.Store(true)
				}
			})
			err = test(t)
		})
	})
	for stalls := 0; stalls < stallChecks; stalls++ {
		select {
		case err := <-result:
			run.Wait()
			return err
		case <-time.After(timeout / stallChecks):
		}
		if hasAdvanced.Swap(false) {
			stalls = 0
		}
	}
	stacks := make([]byte, maxStackBytes)
	return fmt.Errorf("virtual time has stopped, probably because a goroutine waits for a mutex or a real socket: "+
		"release each mutex before you sleep or call the cluster or another node, or set Store.RealTime\n\n%s",
		stallingStack.Find(stacks[:runtime.Stack(stacks, true)]))
}
