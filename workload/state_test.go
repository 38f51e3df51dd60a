package workload_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

func (c *meters) rollOut(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		must(c.t, c.Stop(i))
		must(c.t, c.Start(i))
		must(c.t, c.Node(i).WaitReady(c.t.Context()))
	}
}

func (c *meters) split(count int) {
	c.t.Helper()
	c.WaitHealthy()
	must(c.t, c.Node(c.Running()[0]).Admin().SplitPartitions(c.t.Context(), count))
}

func TestState_PlannedChangesLoseNothingAndFailNoCall(t *testing.T) {
	t.Parallel()
	// With this interval, only the handovers can have moved the sums.
	noCheckpoints := func(o *workload.StateOptions[sums]) { o.Interval = time.Hour }
	for name, option := range map[string]clustertest.Option{
		"defaults":    func(int, *clusterkit.Options) {},
		"no storage":  func(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageNone },
		"one replica": withConfig(func(c *clusterkit.Config) { c.ReplicationFactor = 1 }),
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				const caller = 3
				c := newChangedMeters(t, 4, noCheckpoints, option, forwardsOnly(caller))
				var pushes atomic.Int64
				push := func() {
					c.push(caller, oneEach())
					pushes.Add(1)
				}
				push()
				c.during(func() {
					c.rollOut(0, 1, 2)
					must(t, c.Start(4))
					c.split(12)
					c.WaitHealthy()
					must(t, c.Node(1).Leave(t.Context()))
					c.split(24)
					c.rollOut(4, 0)
				}, push, func() {
					before := pushes.Load()
					all := c.read(caller, question{Takes: 30 * time.Millisecond})
					for _, s := range oneEach() {
						if all[s.Key] < before {
							t.Errorf("%s has the sum %d after %d pushes", s.Key, all[s.Key], before)
						}
					}
				})
				c.expect(caller, pushes.Load(), pushes.Load())
				if losses := c.losses(); losses != 0 {
					t.Errorf("OnLoss was called %d times", losses)
				}
			})
		})
	}
}

func TestState_ACrashLosesAtMostOneInterval(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(c *meters){
		"process": func(c *meters) { c.Kill(1) },
		"host":    func(c *meters) { c.Partition(1) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newMeters(t, 3)
				const pushes, pause = 57, 100 * time.Millisecond
				for range pushes {
					c.push(0, oneEach())
					time.Sleep(pause)
				}
				fail(c)
				time.Sleep(time.Second)
				c.expect(0, pushes-int64(time.Second/pause), pushes)
			})
		})
	}
}

func TestState_ASuccessorTakesTheNewestCheckpoint(t *testing.T) {
	t.Parallel()
	for _, stale := range []int{0, 2} { // One of them becomes the primary.
		t.Run("", func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) {
					o.Interval = 100 * time.Millisecond
				})
				own := []sample{{Key: c.keyOf(1), Value: 1}}
				c.Cut(1, stale)
				c.push(1, own)
				time.Sleep(120 * time.Millisecond)
				c.Kill(1)
				c.Heal()
				time.Sleep(time.Second)
				if sum := c.read(0, question{})[own[0].Key]; sum != 1 {
					t.Errorf("the sum is %d, want 1", sum)
				}
			})
		})
	}
}

func TestState_AnOldPrimaryDoesNotBringItsStateBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) { o.Interval = time.Hour })
		key := c.keyOf(1)
		for range 10 { // These are lost, and have more changes than the successor makes.
			c.push(0, []sample{{Key: key, Value: 100}})
		}
		c.Partition(1)
		time.Sleep(2 * time.Second)
		c.push(0, []sample{{Key: key, Value: 1}})
		c.Heal()
		c.WaitHealthy()
		c.rollOut(0, 2)
		if sum := c.read(1, question{})[key]; sum != 1 {
			t.Errorf("the sum is %d, want 1", sum)
		}
	})
}

func TestState_SendsAnUnchangedValueOnlyToARestartedFollower(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		c.push(0, oneEach())
		time.Sleep(2 * time.Second)
		saves := c.App(0).saves.Load()
		c.expect(0, 1, 1)
		time.Sleep(time.Minute)
		if more := c.App(0).saves.Load() - saves; more != 0 {
			t.Errorf("Save was called %d times without a change", more)
		}
		for _, i := range []int{1, 2, 0} {
			c.Kill(i)
			must(t, c.Start(i))
			must(t, c.Node(i).WaitReady(t.Context()))
		}
		c.expect(0, 1, 1)
	})
}

func TestState_TellsOfALossAndOnlyOfThat(t *testing.T) {
	t.Parallel()
	for name, hasTable := range map[string]bool{"alone": false, "next to a table": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := &meters{t: t}
				c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *meter {
					if hasTable {
						replica.New[string](node, "names", replica.Options{})
					}
					return newMeter(node, nil)
				})
				isDurable := c.Node(0).Snapshot().Nodes[0].Storage == clusterkit.StorageDurable
				if isDurable != hasTable {
					t.Errorf("the node is durable: %v, want %v", isDurable, hasTable)
				}
				c.push(0, oneEach())
				c.rollOut(0, 1, 2)
				c.expect(0, 1, 1)
				if losses := c.losses(); losses != 0 {
					t.Errorf("OnLoss was called %d times without a loss", losses)
				}
				c.Kill(0, 1, 2)
				c.Restart(0, 1, 2)
				c.WaitHealthy()
				c.expect(0, 0, 0)
				if losses := c.losses(); losses != 6 {
					t.Errorf("OnLoss was called %d times, want once for each of 6 partitions", losses)
				}
			})
		})
	}
}

func TestState_ARolloutMayAddIt(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) { testAddingAState(t, replicas) })
	}
}

func testAddingAState(t *testing.T, replicas int) {
	inBubble(t, func(t *testing.T) {
		isNew := false
		c := &meters{t: t}
		c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *meter {
			workload.Route(node, "old", func(*http.Request) string { return "key" }, http.NotFoundHandler())
			if isNew {
				return newMeter(node, nil)
			}
			return nil
		}, withConfig(func(c *clusterkit.Config) { c.ReplicationFactor = replicas }))
		isNew = true
		c.rollOut(0, 1, 2)
		c.push(0, oneEach())
		if losses := c.losses(); losses != 0 {
			t.Errorf("OnLoss was called %d times for a state that never existed", losses)
		}
		c.rollOut(0, 1, 2)
		c.expect(0, 1, 1)
	})
}

func TestState_ABuildThatCannotLoadOrSaveHaltsTheRollout(t *testing.T) {
	t.Parallel()
	errBug := errors.New("a bug of the new build")
	// Only one partition has the key, so the node's other copies succeed.
	const key = "key-0"
	for name, change := range map[string]func(*workload.StateOptions[sums]){
		"Load": func(o *workload.StateOptions[sums]) {
			load := o.Load
			o.Load = func(r io.Reader) (sums, error) {
				s, err := load(r)
				if s[key] > 0 {
					return nil, errBug
				}
				return s, err
			}
		},
		"what Save writes": func(o *workload.StateOptions[sums]) {
			save, load := o.Save, o.Load
			o.Save = func(s sums, w io.Writer) error { return save(s, bufio.NewWriter(w)) } // It lacks a Flush.
			o.Load = func(r io.Reader) (sums, error) {
				s, err := load(r)
				if err != nil {
					err = errBug
				}
				return s, err
			}
		},
		"Save": func(o *workload.StateOptions[sums]) {
			save := o.Save
			o.Save = func(s sums, w io.Writer) error {
				if s[key] > 0 {
					panic(errBug)
				}
				return save(s, w)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newMeters(t, 3)
				c.push(0, oneEach())
				c.change = change
				must(t, c.Stop(2))
				must(t, c.Start(2))
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				if err := c.Node(2).WaitReady(ctx); err == nil || !strings.Contains(err.Error(), errBug.Error()) {
					t.Errorf("WaitReady returned %v, want the error of %s", err, name)
				}
				c.expect(0, 1, 1)
				c.change = nil
				c.rollOut(2)
				c.WaitHealthy()
				c.expect(2, 1, 1)
			})
		})
	}
}

func TestState_ASuccessorThatCannotLoadPassesThePartitionOn(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		var isBroken atomic.Bool
		c.change = func(o *workload.StateOptions[sums]) {
			load := o.Load
			o.Load = func(r io.Reader) (sums, error) {
				if isBroken.Load() {
					return nil, errRejected
				}
				return load(r)
			}
		}
		c.rollOut(2)
		c.WaitHealthy()
		c.push(0, oneEach())
		isBroken.Store(true)
		must(t, c.Stop(1))
		time.Sleep(time.Minute)
		c.expect(0, 1, 1)
	})
}

func TestState_SplitNeedsItsFunctionAndSurvivesItsPanic(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) { o.Split = nil })
		c.push(0, oneEach())
		err := c.Node(0).Admin().SplitPartitions(t.Context(), 12)
		if err == nil || !strings.Contains(err.Error(), "StateOptions.Split") {
			t.Fatalf("the split returned %v, want a refusal that names the option", err)
		}
		var isBroken atomic.Bool
		c.change = func(o *workload.StateOptions[sums]) {
			split := o.Split
			o.Split = func(s sums, moves func(string) bool) sums {
				if isBroken.Load() {
					clear(s)
					panic("a bug")
				}
				return split(s, moves)
			}
		}
		c.rollOut(0, 1, 2)
		isBroken.Store(true)
		c.split(12)
		time.Sleep(10 * time.Second)
		isBroken.Store(false)
		c.expect(0, 1, 1)
	})
}

func TestState_AFollowerDividesACheckpointFromBeforeTwoSplits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var savingFails atomic.Bool
		c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) {
			save := o.Save
			o.Save = func(s sums, w io.Writer) error {
				if savingFails.Load() {
					return errRejected
				}
				return save(s, w)
			}
		})
		c.push(0, oneEach())
		time.Sleep(time.Second)
		savingFails.Store(true)
		c.split(12)
		must(t, c.Node(0).Admin().SplitPartitions(t.Context(), 24))
		c.Kill(1)
		time.Sleep(time.Second)
		c.expect(0, 1, 1)
	})
}

func TestState_ReportsCheckpointsThatKeepFailing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) { o.MaxBytes = 1000 })
		c.push(0, []sample{{Key: strings.Repeat("k", 2000), Value: 1}})
		time.Sleep(30 * time.Second)
		problems := fmt.Sprint(c.Node(0).Health().Problems)
		if !strings.Contains(problems, `"clusterkit.state.sums"`) || !strings.Contains(problems, "StateOptions.MaxBytes") {
			t.Errorf("the problems are %q, want the state and the option", problems)
		}
	})
}

// Routes and jobs share a value that exceeds a frame, and whose handover outlasts the wait for a failover.
func TestState_MovesALargeAndSlowValueForRoutesAndJobs(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		content := bytes.Repeat([]byte("0123456789"), 1<<20)
		var isSlow atomic.Bool
		var jobSaw atomic.Int64
		c := clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) http.Handler {
			files := workload.NewState(node, strings.Repeat("n", 45), workload.StateOptions[*bytes.Buffer]{
				New: func() *bytes.Buffer { return new(bytes.Buffer) },
				Save: func(b *bytes.Buffer, w io.Writer) error {
					_, err := w.Write(b.Bytes())
					return err
				},
				Load: func(r io.Reader) (*bytes.Buffer, error) {
					if isSlow.Load() {
						time.Sleep(8 * time.Second)
					}
					all, err := io.ReadAll(r)
					return bytes.NewBuffer(all), err
				},
			})
			workload.RunOnPrimary(node, "measure", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
				return files.View(ctx, func(b *bytes.Buffer) error {
					jobSaw.Store(int64(b.Len()))
					return nil
				})
			})
			keyOf := func(*http.Request) string { return "file" }
			return workload.Route(node, "file", keyOf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				err := files.Update(r.Context(), func(b *bytes.Buffer) error {
					if r.Method == http.MethodPut {
						b.Write(content)
					} else if !bytes.Equal(b.Bytes(), content) {
						return errors.New("the content differs")
					}
					return nil
				})
				if err != nil {
					http.Error(w, err.Error(), http.StatusInternalServerError)
				}
			}))
		}, withConfig(func(c *clusterkit.Config) { c.PartitionCount = 1 }))
		request := func(node int, method string) {
			response := httptest.NewRecorder()
			c.App(node).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), method, "/", nil))
			if response.Code != http.StatusOK {
				t.Errorf("%s: %d %s", method, response.Code, response.Body)
			}
		}
		request(1, http.MethodPut)
		isSlow.Store(true)
		must(t, c.Stop(0))
		request(1, http.MethodGet)
		time.Sleep(time.Second)
		if saw := jobSaw.Load(); saw != int64(len(content)) {
			t.Errorf("the job has seen %d bytes, want %d", saw, len(content))
		}
	})
}

func TestState_RefusesAnyOtherContext(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 2)
		view := func(ctx context.Context, node int) error {
			return c.App(node).state.View(ctx, func(sums) error { return nil })
		}
		if err := view(t.Context(), 0); !errors.Is(err, clusterkit.ErrInvalid) {
			t.Errorf("View with a plain context returned %v, want ErrInvalid", err)
		}
		kept := make(chan context.Context, 6)
		workload.RunOnPrimary(c.Node(0), "leak", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
			kept <- context.WithoutCancel(ctx)
			return nil
		})
		ctx := <-kept
		must(t, view(ctx, 0))
		if err := view(ctx, 1); !errors.Is(err, clusterkit.ErrInvalid) {
			t.Errorf("View on another node returned %v, want ErrInvalid", err)
		}
		must(t, c.Node(0).Admin().Drain(t.Context(), c.Node(0).GetMyNodeID(), nil))
		if err := view(ctx, 0); !errors.Is(err, clusterkit.ErrNotPrimary) {
			t.Errorf("View after a drain returned %v, want ErrNotPrimary", err)
		}
	})
}

func TestState_ALateStoreStopsANodeThatHasBecomeVolatile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 1)
		node := c.Node(0)
		defer c.Kill(0)
		node.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) {})
		<-node.Done()
		if err := node.Err(); !errors.Is(err, clusterkit.ErrInvalid) {
			t.Errorf("the node has ended with %v, want ErrInvalid", err)
		}
	})
}

func TestState_MovesWithTheOnlyReplicaOfATable(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &meters{t: t}
		c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *meter {
			replica.New[string](node, "names", replica.Options{})
			return newMeter(node, nil)
		}, withConfig(func(c *clusterkit.Config) { c.ReplicationFactor = 1 }))
		c.push(0, oneEach())
		c.rollOut(0, 1, 2)
		c.expect(0, 1, 1)
	})
}

func TestState_ASplitDoesNotWaitForAnUpdateThatWaitsForIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var outers []*workload.Func[string, int64]
		c := &meters{t: t}
		c.Cluster = clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) *meter {
			m := newMeter(node, nil)
			keyOf := func(key string) string { return key }
			inner := workload.NewFunc(node, "inner", keyOf,
				func(context.Context, clusterkit.FencingToken, string) (int64, error) { return 1, nil })
			outers = append(outers, workload.NewFunc(node, "outer", keyOf,
				func(ctx context.Context, _ clusterkit.FencingToken, key string) (n int64, err error) {
					err = m.state.Update(ctx, func(s sums) error {
						time.Sleep(100 * time.Millisecond) // The split begins.
						n, err = inner.Call(ctx, key)
						s[key] += n
						return err
					})
					return n, err
				}))
			return m
		})
		split := make(chan error)
		time.AfterFunc(10*time.Millisecond, func() { split <- c.Node(0).Admin().SplitPartitions(t.Context(), 12) })
		began := time.Now()
		if _, err := outers[0].Call(t.Context(), "key-0"); err != nil || time.Since(began) > 2*time.Second {
			t.Errorf("the call has returned %v after %v", err, time.Since(began))
		}
		if err := <-split; err == nil {
			t.Error("the split has divided a value during an Update")
		}
		c.split(12)
		if sum := c.read(0, question{})["key-0"]; sum != 1 {
			t.Errorf("the sum is %d, want 1", sum)
		}
	})
}

func TestState_ASlowFollowerDelaysNoOther(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		padding := make([]byte, 3<<20)
		c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) {
			save := o.Save
			o.Save = func(s sums, w io.Writer) error {
				err := save(s, w)
				if len(s) > 0 {
					_, _ = w.Write(padding)
				}
				return err
			}
		}, func(_ int, o *clusterkit.Options) { o.Failover.MinLease = 1500 * time.Millisecond })
		workload.SetBytesInTransit(c.Node(1), 1)
		var own []sample
		for _, s := range oneEach() {
			if c.ownerOf(s.Key) == 1 {
				own = append(own, s)
			}
		}
		c.Delay(2, 300*time.Millisecond)
		const pushes, pause = 60, 100 * time.Millisecond
		for range pushes {
			c.push(1, own)
			time.Sleep(pause)
		}
		c.Kill(1)
		c.Delay(2, 0)
		time.Sleep(5 * time.Second)
		for key, sum := range c.read(0, question{}) {
			if sum < pushes-int64(time.Second/pause) {
				t.Errorf("%s has the sum %d after %d pushes", key, sum, pushes)
			}
		}
	})
}

func TestState_TellsOfAStopThatCouldNotHandItOver(t *testing.T) {
	t.Parallel()
	for _, savingFails := range []bool{false, true} {
		t.Run(fmt.Sprint(savingFails), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				var isBroken atomic.Bool
				c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) {
					save := o.Save
					o.Save = func(s sums, w io.Writer) error {
						if isBroken.Load() {
							return errRejected
						}
						return save(s, w)
					}
				})
				time.Sleep(time.Second)
				isBroken.Store(savingFails)
				c.push(0, oneEach())
				if err := c.Stop(1); (err != nil) != savingFails {
					t.Errorf("Stop has returned %v", err)
				}
				c.read(0, question{})
				if isTold := c.isLossCounted(); isTold != savingFails {
					t.Errorf("the metrics show a loss: %v, want %v", isTold, savingFails)
				}
				isBroken.Store(false)
			})
		})
	}
}

// countedLosses returns the sum of the losses in the metrics of the running nodes.
func (c *meters) countedLosses() (total int) {
	c.t.Helper()
	for _, i := range c.Running() {
		if c.App(i) == nil {
			continue
		}
		_, rest, _ := strings.Cut(c.get(i, "/metrics"), `clusterkit_state_losses_total{state="sums"} `)
		var count int
		if _, err := fmt.Sscan(rest, &count); err != nil {
			c.t.Fatalf("read the losses of node-%d: %v", i, err)
		}
		total += count
	}
	return total
}

func (c *meters) isLossCounted() bool { return c.countedLosses() > 0 }

func TestState_ReachesASuccessorThroughAnotherFollower(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) { o.Interval = time.Hour })
		key := c.keyOf(1)
		c.push(0, []sample{{Key: key, Value: 1}})
		p, err := c.Node(0).GetPartition(key)
		must(t, err)
		c.Cut(1, 2)
		c.Cut(2, 1)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		must(t, c.Node(0).Admin().MovePartition(ctx, p.ID, "node-1", "node-2"))
		for c.ownerOf(key) == 1 && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		if sum, err := c.App(0).add.Call(ctx, sample{Key: key}); sum != 1 || err != nil || c.isLossCounted() {
			t.Errorf("the call has returned %d, %v, want 1 and no loss", sum, err)
		}
		c.Heal()
	})
}

func TestState_ReportsASaveThatHangsAndWhatItsSuccessorLacks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		var hangs atomic.Bool
		release := make(chan struct{})
		c.change = func(o *workload.StateOptions[sums]) {
			save := o.Save
			o.Save = func(s sums, w io.Writer) error {
				if hangs.Load() {
					<-release
				}
				return save(s, w)
			}
		}
		c.rollOut(2)
		c.WaitHealthy()
		defer close(release)
		key := c.keyOf(2)
		c.push(0, oneEach())
		hangs.Store(true)
		time.Sleep(20 * time.Second)
		if problems := fmt.Sprint(c.Node(0).Health().Problems); !strings.Contains(problems, "has not returned") {
			t.Errorf("the problems are %q, want the Save", problems)
		}
		time.Sleep(3 * time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.App(0).add.Call(ctx, sample{Key: key}); err != nil || !c.isLossCounted() {
			t.Errorf("the call has returned %v, want another owner, which has counted a loss", err)
		}
	})
}

func TestState_TellsOfALossToABuildThatLacksIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		hasState := true
		c := &meters{t: t}
		c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *meter {
			node.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
			if hasState {
				return newMeter(node, nil)
			}
			return nil
		}, clustertest.Volatile, withConfig(func(c *clusterkit.Config) { c.ReplicationFactor = 2 }))
		c.push(0, oneEach())
		hasState = false
		c.rollOut(1, 2)
		c.WaitHealthy()
		hasState = true
		c.rollOut(1, 2)
		if kept := len(c.read(0, question{})); kept == keyCount || c.losses() == 0 {
			t.Errorf("%d of %d keys remain, and OnLoss was called %d times", kept, keyCount, c.losses())
		}
	})
}

func TestState_APrimaryKeepsAValueThatItCannotSave(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) { o.MaxBytes = 1000 })
		key := strings.Repeat("k", 2000)
		c.push(0, []sample{{Key: key, Value: 1}})
		time.Sleep(3 * time.Minute)
		if sum := c.read(0, question{})[key]; sum != 1 || c.isLossCounted() {
			t.Errorf("the sum is %d, want 1 and no loss", sum)
		}
	})
}

func TestState_TellsOfAStopThatASlowSaveOutlasts(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{2, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { testStopWithSlowSave(t, nodes) })
	}
}

func testStopWithSlowSave(t *testing.T, nodes int) {
	inBubble(t, func(t *testing.T) {
		var isSlow atomic.Bool
		c := newChangedMeters(t, nodes, func(o *workload.StateOptions[sums]) {
			save := o.Save
			o.Save = func(s sums, w io.Writer) error {
				if isSlow.Load() && len(s) > 0 {
					time.Sleep(20 * time.Second)
				}
				return save(s, w)
			}
		})
		time.Sleep(time.Second)
		isSlow.Store(true)
		c.push(0, []sample{{Key: c.keyOf(1), Value: 1}})
		if err := c.Stop(1); err == nil {
			t.Error("Stop has returned nil")
		}
		if nodes == 2 { // The other node may lack a quorum.
			isSlow.Store(false)
			time.Sleep(5 * time.Second)
			must(t, c.Start(1))
		}
		if c.read(0, question{}); !c.isLossCounted() {
			t.Error("the metrics show no loss")
		}
		time.Sleep(time.Minute)
	})
}

func TestState_NestedStatesDoNotAbortASplit(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var both []*workload.Func[string, int64]
		c := &meters{t: t}
		c.Cluster = clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) *meter {
			var options workload.StateOptions[sums]
			m := newMeter(node, func(o *workload.StateOptions[sums]) { options = *o })
			outer := workload.NewState(node, "outer", options)
			both = append(both, workload.NewFunc(node, "both", func(key string) string { return key },
				func(ctx context.Context, token clusterkit.FencingToken, key string) (sum int64, err error) {
					err = outer.Update(ctx, func(sums) error {
						sum, err = m.addSample(ctx, token, sample{Key: key, Value: 1, Takes: 100 * time.Millisecond})
						return err
					})
					return sum, err
				}))
			return m
		})
		split := make(chan error)
		time.AfterFunc(10*time.Millisecond, func() { split <- c.Node(0).Admin().SplitPartitions(t.Context(), 12) })
		if sum, err := both[0].Call(t.Context(), "key-0"); sum != 1 || err != nil {
			t.Errorf("the call has returned %d, %v, want 1", sum, err)
		}
		must(t, <-split)
	})
}

func TestState_TellsOfALossAfterSaveHasFailed(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		isCut, splits, splitPanics, recovers, crashes bool
	}{
		"the primary crashes":             {crashes: true},
		"it crashes after a split":        {splits: true, crashes: true},
		"it reaches only one follower":    {isCut: true, crashes: true},
		"Split panics":                    {splits: true, splitPanics: true},
		"Save succeeds before that crash": {recovers: true, crashes: true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				var saveFails, splitPanics atomic.Bool
				c := newChangedMeters(t, 3, func(o *workload.StateOptions[sums]) {
					save, split := o.Save, o.Split
					o.Save = func(s sums, w io.Writer) error {
						if saveFails.Load() && len(s) > 0 {
							return errors.New("unsupported value")
						}
						return save(s, w)
					}
					o.Split = func(s sums, moves func(string) bool) sums {
						if len(s) > 0 && splitPanics.Swap(false) {
							panic("a bug")
						}
						return split(s, moves)
					}
				})
				time.Sleep(time.Second)
				saveFails.Store(true)
				splitPanics.Store(test.splitPanics)
				if test.isCut {
					c.Cut(1, 2)
				}
				samples := slices.DeleteFunc(oneEach(), func(s sample) bool { return c.ownerOf(s.Key) != 1 })
				c.push(0, samples)
				time.Sleep(2 * time.Second)
				if test.splits {
					c.split(12)
				}
				if test.recovers {
					saveFails.Store(false)
					time.Sleep(time.Second)
				}
				if test.crashes {
					c.Kill(1)
					c.Heal()
				}
				time.Sleep(5 * time.Second)
				found, lost := c.read(0, question{}), make(map[string]bool)
				for _, s := range samples {
					p, err := c.Node(0).GetPartition(s.Key)
					if must(t, err); found[s.Key] == 0 {
						lost[p.ID] = true
					}
				}
				if counted := c.countedLosses(); counted != len(lost) || (counted == 0) != test.recovers {
					t.Errorf("%d partitions have lost a sample, and the metrics count %d", len(lost), counted)
				}
			})
		})
	}
}

func TestState_CountsNoLossIfTheCrashedPrimaryReturnsBeforeItsSuccessorBegins(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 2)
		c.push(0, oneEach())
		time.Sleep(time.Second)
		c.Kill(1)
		time.Sleep(5 * time.Second) // Without a quorum, no role moves.
		must(t, c.Start(1))
		if c.expect(0, 1, 1); c.isLossCounted() {
			t.Error("the metrics show a loss")
		}
	})
}
