package hooks_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// learner is the node c, which copies partition 0 from a. The replica on b is in sync.
type learner struct {
	*fakeCluster
	*hooks.Dispatcher
}

// startLearner calls each function from a ChangeFunc of its own.
func startLearner(t *testing.T, minCopyTime time.Duration, copies ...func()) learner {
	cluster := newFakeCluster(t, 1, "a", "b", "c")
	cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b", "c"}})
	session := cluster.Topology().Partitions[0].Replica("b").Session
	cluster.commit(fsm.Ack{Node: "b", Incarnation: 1, Session: session, Step: fsm.AckCopied})
	config := cluster.config("c", 1)
	config.MinCopyTime = minCopyTime
	d := hooks.New(config)
	for _, start := range copies {
		d.OnPartitionChange(func(_ string, _, to *public.Node) {
			if to.ID == "c" {
				start()
			}
		})
	}
	startDispatcher(t, d)
	return learner{cluster, d}
}

func (l learner) replica() *topology.Replica { return l.Topology().Partitions[0].Replica("c") }

func (l learner) isInSync() bool { return l.replica().State == topology.ReplicaInSync }

// awaitInSync returns how long the copy has taken, or about limit if it has not ended.
func (l learner) awaitInSync(limit time.Duration) time.Duration {
	began := time.Now()
	for !l.isInSync() && time.Since(began) < limit {
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(began)
}

const copyTime = 20 * time.Second

func copySlowly() { time.Sleep(copyTime) }

// relay passes the work through a chain of goroutines, each of which ends when it has started the next.
func relay(left time.Duration) {
	if left > 0 {
		time.Sleep(100 * time.Millisecond)
		go relay(left - 100*time.Millisecond)
	}
}

func TestBackgroundCopy_LastsAsLongAsItsGoroutines(t *testing.T) {
	t.Parallel()
	const minimum = 5 * time.Second
	var hasPanicked atomic.Bool
	for name, test := range map[string]struct {
		hooks []func()
		want  time.Duration
	}{
		"no goroutine":      {[]func(){func() {}}, minimum},
		"a short goroutine": {[]func(){func() { go time.Sleep(4 * time.Second) }}, minimum},
		"a hook that waits": {[]func(){copySlowly}, copyTime},
		"a goroutine":       {[]func(){func() { go copySlowly() }}, copyTime},
		"another package":   {[]func(){func() { go time.Sleep(copyTime) }}, copyTime},
		"a chain":           {[]func(){func() { go relay(copyTime) }}, copyTime},
		"a WaitGroup":       {[]func(){func() { new(sync.WaitGroup).Go(copySlowly) }}, copyTime},
		"an errgroup": {[]func(){func() {
			new(errgroup.Group).Go(func() error { copySlowly(); return nil })
		}}, copyTime},
		"the first of two hooks": {[]func(){func() { go copySlowly() }, func() {}}, copyTime},
		"a hook that has panicked": {[]func(){func() {
			if !hasPanicked.Swap(true) {
				go copySlowly()
				panic("after the go statement")
			}
		}}, copyTime + minimum},
		"labels of its own": {[]func(){func() {
			go pprof.Do(context.Background(), pprof.Labels("a", "b"), func(context.Context) { copySlowly() })
		}}, minimum},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				slack := 50 * time.Millisecond
				if test.want > minimum {
					slack = 3 * time.Second
				}
				took := startLearner(t, minimum, test.hooks...).awaitInSync(time.Minute)
				if took < test.want || took > test.want+slack {
					t.Errorf("the copy has taken %v, want %v", took, test.want)
				}
				time.Sleep(copyTime) // The goroutines end.
			})
		})
	}
}

func TestBackgroundCopy_IgnoresOtherNodesAndTheDisabledOption(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		forever := func() { go func() { <-t.Context().Done() }() }
		stuck, quick := startLearner(t, time.Second, forever), startLearner(t, time.Second, func() {})
		disabled := startLearner(t, -1, forever)
		advance(10 * time.Second)
		if stuck.isInSync() || !quick.isInSync() || !disabled.isInSync() {
			t.Errorf("in sync: %t, %t and %t, want false, true and true",
				stuck.isInSync(), quick.isInSync(), disabled.isInSync())
		}
	})
}

func TestBackgroundCopy_NextCallWaitsForTheEarlierGoroutines(t *testing.T) {
	t.Parallel()
	for sourceIsLost, want := range map[bool]time.Duration{false: 2 * time.Minute, true: 40 * time.Second} {
		bubble.Test(t, func(t *testing.T) {
			began, calls := time.Now(), make(chan time.Duration, 2)
			l := startLearner(t, time.Second, func() {
				if calls <- time.Since(began); len(calls) == 1 {
					go time.Sleep(2 * time.Minute)
				}
			})
			advance(10 * time.Second)
			l.commit(fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash})
			if !sourceIsLost {
				l.register("a", secondIncarnation)
			}
			advance(3 * time.Minute)
			if len(calls) != 2 || !l.isInSync() {
				t.Fatalf("the source is lost: %t; got %d calls and %+v", sourceIsLost, len(calls), l.replica())
			}
			<-calls
			if second := <-calls; second < want || second > want+3*time.Second {
				t.Errorf("the source is lost: %t; the second call is at %v, want %v", sourceIsLost, second, want)
			}
		})
	}
}

func refreshForever(ctx context.Context) { <-ctx.Done() }

func TestBackgroundCopy_ProblemsNameTheGoroutine(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		l := startLearner(t, time.Second, func() { go func() { refreshForever(ctx) }() })
		advance(25 * time.Second)
		if got := l.Problems(); len(got) > 0 {
			t.Errorf("after 25 s: got %+v, want no problem", got)
		}
		advance(10 * time.Second)
		got := l.Problems()
		if len(got) != 1 || !strings.Contains(got[0].Error, "refreshForever") {
			t.Errorf("after 35 s: got %+v, want a problem that names the function", got)
		}
		if err := topology.ValidateProblems("c", got); err != nil {
			t.Error(err)
		}
		end()
		advance(3 * time.Second)
		if got := l.Problems(); len(got) > 0 || !l.isInSync() {
			t.Errorf("after the goroutine's end: got %+v, and the replica %+v", got, l.replica())
		}
	})
}

// idleDriver opens connections that can do nothing.
type idleDriver struct{ driver.Conn }

func (d idleDriver) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (idleDriver) Driver() driver.Driver                          { return nil }
func (idleDriver) Close() error                                   { return nil }

// These tests use real time, because they depend on the goroutines of real connections.
func TestBackgroundCopy_IdleConnectionsDoNotCount(t *testing.T) {
	get := func(t *testing.T, major int) func() {
		server := httptest.NewUnstartedServer(http.NotFoundHandler())
		server.EnableHTTP2 = major == 2
		server.StartTLS()
		t.Cleanup(server.Close)
		return func() {
			response, err := server.Client().Get(server.URL)
			if err != nil || response.ProtoMajor != major {
				t.Errorf("got %v and %v, want a response in HTTP/%d", response, err, major)
				return
			}
			_, err = io.Copy(io.Discard, response.Body)
			if err = errors.Join(err, response.Body.Close()); err != nil {
				t.Error(err)
			}
		}
	}
	query := func() {
		db := sql.OpenDB(idleDriver{})
		t.Cleanup(func() { _ = db.Close() })
		db.SetConnMaxIdleTime(time.Hour)
		if err := db.PingContext(t.Context()); err != nil {
			t.Error(err)
		}
	}
	for function, hook := range map[string]func(){
		"(*persistConn).readLoop": get(t, 1), "(*ClientConn).readLoop": get(t, 2), "(*DB).connectionCleaner": query,
	} {
		l := startLearner(t, 50*time.Millisecond, hook)
		if l.awaitInSync(20 * time.Second); !l.isInSync() {
			t.Errorf("the copy waits for %s", function)
		}
		if !hasLabeledGoroutine(function) {
			t.Errorf("no goroutine with the label runs %s, so the test proves nothing", function)
		}
	}
}

func hasLabeledGoroutine(function string) bool {
	var profile strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1)
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, "clusterkit_copy") && strings.Contains(stack, function) {
			return true
		}
	}
	return false
}

// blockingTransport sends no request, and fails when it is closed.
type blockingTransport chan struct{}

func (b blockingTransport) RoundTrip(*http.Request) (*http.Response, error) {
	<-b
	return nil, io.EOF
}

func callAtDepth(depth int, f func()) {
	if depth == 0 {
		f()
		return
	}
	callAtDepth(depth-1, f)
}

// A frame of net/http is the outermost one if the hook starts a request with a go statement, and at some of the depths
// at which the profile cuts a stack off.
func TestBackgroundCopy_RequestsInFlightCount(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		transport := make(blockingTransport)
		defer close(transport)
		client := &http.Client{Transport: transport}
		learners := []learner{startLearner(t, time.Second, func() {
			go client.Get("http://a/") //nolint:errcheck,bodyclose,noctx // The go statement is what is tested.
		})}
		for depth := 118; depth < 128; depth++ {
			deep := &http.Client{Transport: deepTransport{transport, depth}}
			learners = append(learners, startLearner(t, time.Second, func() {
				go deep.Get("http://a/") //nolint:errcheck,bodyclose,noctx // as above
			}))
		}
		advance(3 * time.Second)
		for i, l := range learners {
			if l.isInSync() {
				t.Errorf("learner %d is in sync during its request", i)
			}
		}
	})
}

type deepTransport struct {
	blockingTransport
	depth int
}

func (d deepTransport) RoundTrip(*http.Request) (*http.Response, error) {
	callAtDepth(d.depth, func() { <-d.blockingTransport })
	return nil, io.EOF
}
