package rpc

import (
	"bytes"
	"errors"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// repeat returns a source for Send that always has the same message.
func repeat(message []byte, bulk bool) func([]byte) ([]byte, bool) {
	return func([]byte) ([]byte, bool) { return message, bulk }
}

func TestWindow_After(t *testing.T) {
	const ms = time.Millisecond
	tests := map[string]struct {
		bytes          float64
		steady, unused bool
		rtt, elapsed   time.Duration
		want           float64
	}{
		"startup":      {bytes: 51200, rtt: 50 * ms, want: 54200},
		"short queue":  {bytes: 51200, rtt: 60 * ms, want: 52200},
		"steady":       {bytes: 51200, steady: true, rtt: 50 * ms, want: 51450},
		"unused":       {bytes: 51200, unused: true, rtt: 50 * ms, want: 51200},
		"on target":    {bytes: 51200, rtt: 100 * ms, want: 51210},
		"long queue":   {bytes: 51200, unused: true, rtt: 200 * ms, want: 50710},
		"longer route": {bytes: 51200, steady: true, rtt: 200 * ms, elapsed: 2 * pathTimeout, want: 51450},
		"coarse clock": {bytes: 51200, steady: true, want: 51450},
		"minimum":      {bytes: minWindowBytes, rtt: time.Second, want: minWindowBytes},
		"maximum":      {bytes: maxWindowBytes, rtt: 50 * ms, want: maxWindowBytes},
	}
	for name, test := range tests {
		w := window{bytes: test.bytes, baseRTT: 50 * ms, onTargetAt: time.Unix(1, 0), steady: test.steady}
		w = w.after(ackSample{at: w.onTargetAt.Add(test.elapsed), rtt: test.rtt, bytes: 1000, limited: !test.unused})
		if math.Round(w.bytes) != test.want {
			t.Errorf("%s: got %v bytes, want %v", name, w.bytes, test.want)
		}
	}
}

// bottleneck is a first-in, first-out link with an unlimited queue.
type bottleneck struct {
	bytesPerSecond int
	rtt            time.Duration

	mu                 sync.Mutex
	busyUntil          time.Time
	busy, longestQueue time.Duration
}

func (b *bottleneck) saturate(flow *Flow) {
	for {
		size, err := flow.Reserve(MaxPayload)
		if err != nil {
			return
		}
		cost := time.Duration(size) * time.Second / time.Duration(b.bytesPerSecond)
		b.mu.Lock()
		queue := max(time.Until(b.busyUntil), 0) + cost
		b.busyUntil = time.Now().Add(queue)
		b.busy += cost
		b.longestQueue = max(b.longestQueue, queue)
		b.mu.Unlock()
		time.AfterFunc(queue+b.rtt, func() { _ = flow.Acknowledge() }) // It fails only after Close.
	}
}

func TestPacer_FillsTheLinkButNotItsQueue(t *testing.T) {
	const duration = time.Minute
	for _, rate := range []int{200e3, 2e6, 100e6} {
		for _, rtt := range []time.Duration{time.Millisecond, 200 * time.Millisecond} {
			bubble.Test(t, func(t *testing.T) {
				b := &bottleneck{bytesPerSecond: rate, rtt: rtt}
				var senders sync.WaitGroup
				var pacers [3]Pacer
				end := time.Now().Add(duration)
				for i := range 4 * len(pacers) {
					flow := pacers[i/4].NewFlow()
					time.AfterFunc(time.Until(end), flow.Close)
					senders.Go(func() { b.saturate(flow) })
					time.Sleep(300 * time.Millisecond) // Later senders first measure a path that has a queue.
				}
				senders.Wait()
				used := float64(b.busy) / float64(duration)
				t.Logf("%d B/s, RTT %v: utilization %.2f, longest queue %v", rate, rtt, used, b.longestQueue)
				if used < 0.9 || b.longestQueue > 250*time.Millisecond {
					t.Error("want a utilization of 0.9, and a queue of at most 250 ms")
				}
			})
		}
	}
}

func TestFlow_RejectsUnexpectedAcknowledgement(t *testing.T) {
	expect(t, new(Pacer).NewFlow().Acknowledge(), ErrProtocol)
}

func TestSend_KeepsBulkMessagesInOrder(t *testing.T) {
	message := func(i int) []byte { return bytes.Repeat([]byte{byte(i), 1, 2}, 1+i*i*100) }
	bubble.Test(t, func(t *testing.T) {
		a, b := pipe(1 << 20)
		var sent, received int
		start(t, func() error {
			return Send(t.Context(), a, new(Pacer), nil, func(buf []byte) ([]byte, bool) {
				sent++
				return append(buf, message(sent)...), sent%3 != 0
			})
		})
		done := errors.New("done")
		expect(t, Receive(t.Context(), b, func(got []byte) error {
			received++
			if !bytes.Equal(got, message(received)) {
				t.Errorf("message %d is wrong", received)
			}
			if received == 30 {
				return done
			}
			return nil
		}), done)
	})
}
