package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// seriesCount is enough for a batch to reach every partition.
	seriesCount = 60
	// pace is the time between two batches.
	pace = 20 * time.Millisecond
)

// service is a cluster of three nodes.
type service struct {
	*clustertest.Cluster[http.Handler]
	t *testing.T
	// entry is the node that the clients use.
	entry atomic.Int64
	// added and unknown count the samples of each series, by what the responses have said.
	added, unknown [seriesCount]int
}

func testService(t *testing.T, test func(*testing.T, *service)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) { test(t, &service{Cluster: clustertest.NewCluster(t, 3, newHandler), t: t}) })
}

func (s *service) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *service) handler() http.Handler { return s.App(int(s.entry.Load())) }

func (s *service) post(body io.Reader) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	s.handler().ServeHTTP(response, httptest.NewRequest("POST", "/samples", body))
	return response
}

func (s *service) total(prefix string) string {
	s.t.Helper()
	return nodetest.Expect(s.t, s.handler(), "GET /total/"+prefix, http.StatusOK)
}

func seriesName(i int) string { return fmt.Sprintf("acme/%02d", i) }

// addToAll adds 1 to each series, and counts the outcomes. It returns the number of lines to send again.
func (s *service) addToAll() (notAdded int) {
	var batch strings.Builder
	for i := range seriesCount {
		fmt.Fprintf(&batch, "\n%s 1\n", seriesName(i)) // The blank lines have numbers too.
	}
	response := s.post(strings.NewReader(batch.String()))
	listed := 0
	for i := range seriesCount {
		switch body, line := response.Body.String(), 2*i+2; {
		case strings.Contains(body, fmt.Sprintf("line %d may have been added\n", line)):
			s.unknown[i]++
			listed++
		case strings.Contains(body, fmt.Sprintf("line %d was not added: send it again\n", line)):
			notAdded++
			listed++
		default:
			s.added[i]++
		}
	}
	want := http.StatusOK
	if listed > 0 {
		want = http.StatusFailedDependency
	}
	if response.Code != want || strings.Count(response.Body.String(), "\n") != listed {
		s.t.Errorf("got %d %q, want %d and %d lines", response.Code, response.Body, want, listed)
	}
	return notAdded
}

// underLoad sends batches before, during and after an event. It returns the number of lines to send again.
func (s *service) underLoad(event func()) (notAdded int) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var client sync.WaitGroup
	defer cancel()
	client.Go(func() {
		for wakeup.Sleep(ctx, pace) {
			notAdded += s.addToAll()
		}
	})
	time.Sleep(2500 * time.Millisecond) // The event finds samples with and without a checkpoint.
	event()
	s.WaitHealthy()
	time.Sleep(5 * pace)
	cancel()
	client.Wait()
	return notAdded
}

// expectSums checks each series against the responses. It may lack mayLose of its acknowledged samples.
func (s *service) expectSums(mayLose int) {
	s.t.Helper()
	for i := range seriesCount {
		sum, err := strconv.Atoi(s.total(seriesName(i)))
		if low, high := s.added[i]-mayLose, s.added[i]+s.unknown[i]; err != nil || sum < low || sum > high {
			s.t.Errorf("%s has the sum %d (%v), want %d to %d", seriesName(i), sum, err, low, high)
		}
	}
}

func TestTotal_SumsAPrefixOnAnyNode(t *testing.T) {
	testService(t, func(t *testing.T, s *service) {
		for i := range s.Len() {
			s.entry.Store(int64(i))
			s.post(strings.NewReader("acme/cpu 2\nacme/disk 0.5\nacme/cpu -1\nbolt/cpu 1000000\n"))
		}
		for i := range s.Len() {
			s.entry.Store(int64(i))
			for prefix, want := range map[string]string{
				"acme/": "4.5", "acme/cpu": "3", "bolt/": "3000000", "": "3000004.5", "cpu": "0", "%FF": "0",
			} {
				if got := s.total(prefix); got != want {
					t.Errorf("node %d has the total %s for %q, want %s", i, got, prefix, want)
				}
			}
		}
	})
}

// A parser of queries would drop or change these prefixes, and the total would be that of other series.
func TestTotal_TakesThePrefixAsTyped(t *testing.T) {
	testService(t, func(t *testing.T, s *service) {
		s.post(strings.NewReader("cpu;host=a 1\nc++ 2\nr&d 4\nrest 8\n"))
		for prefix, want := range map[string]string{"cpu;host=a": "1", "c++": "2", "r&d": "4"} {
			if got := s.total(prefix); got != want {
				t.Errorf("got the total %s for %q, want %s", got, prefix, want)
			}
		}
	})
}

func TestSamples_AcceptFilesAsEditorsSaveThem(t *testing.T) {
	testService(t, func(t *testing.T, s *service) {
		for name, body := range map[string]string{
			"clean":        "X/a 1\nX/b 2\n",
			"crlf":         "X/a 1\r\nX/b 2\r\n",
			"bom":          "\uFEFFX/a 1\r\nX/b 2\r\n",
			"concatenated": "\uFEFFX/a 1\n\uFEFFX/b 2\n",
			"blank":        "\n\r\nX/a 1\n \t\nX/b 2\n\n",
			"unterminated": "X/a 1\nX/b 2",
			"aligned":      "  X/a\t1 \nX/b    2\n",
		} {
			response := s.post(strings.NewReader(strings.ReplaceAll(body, "X", name)))
			if a, b := s.total(name+"/a"), s.total(name+"/b"); response.Code != http.StatusOK || a != "1" || b != "2" {
				t.Errorf("%s: got %d %q and the sums %s and %s, want 1 and 2", name, response.Code, response.Body, a, b)
			}
		}
	})
}

func TestSamples_AddNothingOfABadBatch(t *testing.T) {
	testService(t, func(t *testing.T, s *service) {
		expectRefusal := func(rest io.Reader, want string) {
			t.Helper()
			response := s.post(io.MultiReader(strings.NewReader("good 1\n\n"), rest))
			if response.Code != http.StatusBadRequest || !strings.Contains(response.Body.String(), want) {
				t.Errorf("got %d %q, want 400 and %q", response.Code, response.Body, want)
			}
		}
		for _, line := range []string{
			"a", "a b", "a 1 2", "a 1,5", "a NaN", "a Inf", "a 1e999", "a 1000000000000000", "a 1\rb 2", "\xff 1",
			"a\x00 \x001\x00", strings.Repeat("a", 201) + " 1",
		} {
			expectRefusal(strings.NewReader(line+"\ngood 1\n"), "line 3 is invalid")
		}
		expectRefusal(strings.NewReader(strings.Repeat("a 1\n", 1<<18)), "at most 1 MiB")
		expectRefusal(iotest.ErrReader(io.ErrUnexpectedEOF), "send a complete body")
		if total := s.total(""); total != "0" {
			t.Errorf("the total is %s, want 0", total)
		}
	})
}

func TestPlannedChanges_LoseNoSample(t *testing.T) {
	for name, event := range map[string]func(*service){
		"rollout": func(s *service) {
			for i := range s.Len() {
				s.entry.Store(int64((i + 1) % s.Len()))
				s.must(s.Stop(i))
				s.must(s.Start(i))
				s.must(s.Node(i).WaitReady(s.t.Context()))
			}
		},
		"scale-out": func(s *service) { s.must(s.Start(3, 4)) },
		"scale-in":  func(s *service) { s.must(s.Node(2).Leave(s.t.Context())) },
		"split":     func(s *service) { s.must(s.Node(0).Admin().SplitPartitions(s.t.Context(), 12)) },
	} {
		t.Run(name, func(t *testing.T) {
			testService(t, func(t *testing.T, s *service) {
				if notAdded := s.underLoad(func() { event(s) }); notAdded > 0 || s.unknown != [seriesCount]int{} {
					t.Errorf("%d samples were not added, and these are unknown: %v", notAdded, s.unknown)
				}
				s.expectSums(0)
			})
		})
	}
}

func TestCrash_LosesAtMostASecond(t *testing.T) {
	testService(t, func(_ *testing.T, s *service) {
		s.underLoad(func() { s.Kill(1) })
		s.expectSums(int(time.Second / pace))
	})
}

// The samples arrive, but the owner's response does not.
func TestSamples_ListTheUnknownLines(t *testing.T) {
	testService(t, func(t *testing.T, s *service) {
		s.addToAll() // The nodes connect.
		s.Cut(1, 0)
		s.addToAll()
		s.Heal()
		s.WaitHealthy()
		if s.unknown == [seriesCount]int{} {
			t.Error("no line is unknown")
		}
		s.expectSums(1)
	})
}

func TestNodeWithoutOwners_RefusesLinesAndTotals(t *testing.T) {
	testService(t, func(t *testing.T, s *service) {
		s.Partition(0)
		s.WaitHealthy()
		if notAdded := s.addToAll(); notAdded != seriesCount {
			t.Errorf("%d lines are safe to send again, want all %d", notAdded, seriesCount)
		}
		nodetest.Expect(t, s.handler(), "GET /total/", http.StatusServiceUnavailable)
		s.Heal()
		s.WaitHealthy()
		s.expectSums(0)
	})
}

func TestTotal_IsNeverPartial(t *testing.T) {
	testService(t, func(t *testing.T, s *service) {
		s.addToAll()
		s.total("") // The nodes connect.
		s.Cut(1, 0)
		text := nodetest.Expect(t, s.handler(), "GET /total/", http.StatusServiceUnavailable)
		if !strings.Contains(text, "partition") {
			t.Errorf("%q names no missing partition", text)
		}
	})
}
