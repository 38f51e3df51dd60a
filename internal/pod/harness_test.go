package pod

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/kubeapi"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// shortGrace is the time in which a pod that does not leave must exit.
	shortGrace = 50 * time.Second
	// signalGap separates the signals of pods that Kubernetes deletes together.
	signalGap = 400 * time.Millisecond
	// slowCopy outlasts shortGrace.
	slowCopy = time.Minute
)

// set plays the StatefulSet controller and the kubelet for real nodes in virtual time. Its pods are named node-N.
type set struct {
	*clustertest.Cluster[*container]
	t          *testing.T
	api        *kubeapi.Server
	accountDir string

	// These apply to the pods that start or end next.
	gracePeriod    time.Duration
	initialMembers []int
	lacksJoinAddr  bool

	uids     map[int]string
	copyTime atomic.Int64
	// copiesTo counts the copies that each node has begun.
	copiesTo [10]atomic.Int32
	// written counts the notes with the keys 0, 1 and so on, all of which were acknowledged.
	written int

	logMu sync.Mutex
	log   bytes.Buffer
}

// container is one process of a pod.
type container struct {
	notes      *replica.Table[string]
	pod        *Pod
	signal     context.CancelFunc
	signaledAt time.Time

	exited   chan struct{} // closed after the other two are set
	exitedAt time.Time
	err      error
}

// testSet runs a test on a healthy StatefulSet that has notes in all partitions, and is more than a minute old.
func testSet(t *testing.T, replicas int, test func(*testing.T, *set)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := &set{
			t: t, api: kubeapi.New("node", replicas), accountDir: kubeapi.AccountDir(t, nil),
			gracePeriod: time.Hour, initialMembers: span(0, min(replicas, 3)), uids: make(map[int]string),
		}
		s.Cluster = clustertest.NewCluster(t, 0, s.declare, s.configure)
		s.createPods(span(0, replicas)...)
		s.WaitHealthy()
		for range 64 {
			s.must(s.write(0))
		}
		time.Sleep(61 * time.Second)
		defer func() {
			if t.Failed() {
				t.Log(s.logText())
			}
		}()
		test(t, s)
	})
}

func span(from, to int) (ordinals []int) {
	for i := from; i < to; i++ {
		ordinals = append(ordinals, i)
	}
	return ordinals
}

func name(ordinal int) string { return fmt.Sprint("node-", ordinal) }

func (s *set) configure(i int, o *clusterkit.Options) {
	o.Bootstrap, o.JoinAddr = false, ""
	for _, member := range s.initialMembers {
		o.InitialMembers = append(o.InitialMembers, fmt.Sprintf("%s=10.0.0.%d:8080", name(member), member+1))
	}
	for pod := range len(s.copiesTo) { // The name of the headless Service resolves to all pods.
		o.JoinAddr = strings.TrimPrefix(fmt.Sprintf("%s,10.0.0.%d:8080", o.JoinAddr, pod+1), ",")
	}
	if s.lacksJoinAddr {
		o.JoinAddr = ""
	}
	o.Config.PartitionCount = 8
	o.Withdraw = 4 * time.Second
	o.Logger = slog.New(slog.NewTextHandler(s, nil)).With("on", name(i))
}

func (s *set) declare(node *clusterkit.ClusterKit) *container {
	self, _ := parsePodName(node.GetMyNodeID())
	node.OnTransition(func(ctx context.Context, t clusterkit.Transition) error {
		if t.After != clusterkit.RoleLearner {
			return nil
		}
		s.copiesTo[self.ordinal].Add(1)
		select {
		case <-time.After(time.Duration(s.copyTime.Load())):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	pod, err := New(node, API{URL: "https://api", AccountDir: s.accountDir, Transport: s.api}, s.uids[self.ordinal])
	s.must(err)
	return &container{notes: replica.New[string](node, "notes", replica.Options{}), pod: pod}
}

// Write collects the log of the nodes.
func (s *set) Write(line []byte) (int, error) {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.log.Write(line)
}

func (s *set) logText() string {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.log.String()
}

func (s *set) hasLogged(text string) bool { return strings.Contains(s.logText(), text) }

func (s *set) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// createPods starts pods with new UIDs, on the volumes of their predecessors.
func (s *set) createPods(ordinals ...int) {
	for _, i := range ordinals {
		s.uids[i] = s.api.CreatePod(name(i))
	}
	s.startContainers(ordinals...)
}

func (s *set) startContainers(ordinals ...int) {
	_ = s.Start(ordinals...) // Run repeats an error.
	for _, i := range ordinals {
		c := s.App(i)
		terminated, signal := context.WithCancel(context.Background())
		c.signal, c.exited = signal, make(chan struct{})
		go func() {
			defer close(c.exited)
			c.err = c.pod.Run(terminated, nil)
			c.exitedAt = time.Now()
		}()
	}
}

// deletePods signals pods, from the highest ordinal down.
func (s *set) deletePods(ordinals ...int) {
	for _, i := range slices.Backward(ordinals) {
		s.api.DeletePod(name(i), s.gracePeriod)
		s.App(i).signaledAt = time.Now()
		s.App(i).signal()
		time.Sleep(signalGap)
	}
}

// Kill also waits until Run has returned, because a killed process does nothing more to its volume.
func (s *set) Kill(ordinals ...int) {
	s.Cluster.Kill(ordinals...)
	for _, i := range ordinals {
		s.awaitEnd(i)
	}
}

// awaitEnd waits for a container that ends without a signal.
func (s *set) awaitEnd(ordinal int) {
	s.t.Helper()
	select {
	case <-s.App(ordinal).exited:
	case <-time.After(10 * time.Minute):
		s.t.Fatalf("%s still runs", name(ordinal))
	}
}

// awaitExit checks that signaled pods exit without an error, each within a limit. It returns the longest duration.
func (s *set) awaitExit(limit time.Duration, ordinals ...int) (longest time.Duration) {
	s.t.Helper()
	for _, i := range ordinals {
		c := s.App(i)
		select {
		case <-c.exited:
		case <-time.After(limit):
			s.t.Fatalf("%s still runs %v after its signal: %v", name(i), time.Since(c.signaledAt), s.problems(i))
		}
		longest = max(longest, c.exitedAt.Sub(c.signaledAt))
		if c.err != nil || longest > limit {
			s.t.Fatalf("%s has returned %v after %v, want nil within %v", name(i), c.err, longest, limit)
		}
	}
	return longest
}

// shrink lowers the replicas, and signals the surplus pods, which it returns.
func (s *set) shrink(replicas int) (surplus []int) {
	s.api.Scale(0, replicas)
	surplus = slices.DeleteFunc(s.Running(), func(i int) bool { return i < replicas })
	s.deletePods(surplus...)
	return surplus
}

// grow raises the replicas, and creates the pods that do not run.
func (s *set) grow(replicas int) {
	s.api.Scale(0, replicas)
	running := s.Running()
	s.createPods(slices.DeleteFunc(span(0, replicas), func(i int) bool { return slices.Contains(running, i) })...)
}

// slowDownCopies makes each copy take slowCopy, and resets the counts of the copies.
func (s *set) slowDownCopies() {
	s.copyTime.Store(int64(slowCopy))
	for i := range s.copiesTo {
		s.copiesTo[i].Store(0)
	}
}

func (s *set) speedUpCopies() { s.copyTime.Store(0) }

// write adds a note through a pod.
func (s *set) write(ordinal int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	err := s.App(ordinal).notes.Set(ctx, fmt.Sprint(s.written), "text")
	if err == nil {
		s.written++
	}
	return err
}

// writeDuring writes through a pod while action runs. No write may fail.
func (s *set) writeDuring(ordinal int, action func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer cancel()
	writer.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
			if err := s.write(ordinal); err != nil {
				s.t.Errorf("a write has failed: %v", err)
				return
			}
		}
	})
	action()
}

// await polls a condition for ten minutes.
func (s *set) await(what string, condition func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(10 * time.Minute); !condition(); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			s.t.Fatalf("waiting in vain until %s: %v", what, s.problems(s.Running()[0]))
		}
	}
}

func (s *set) problems(ordinal int) string { return fmt.Sprint(s.Node(ordinal).Health().Problems) }

// expectMembers checks that exactly these pods run and are ready, that they are the members of one cluster, that none
// is leaving, and that each reads every note.
func (s *set) expectMembers(ordinals ...int) {
	s.t.Helper()
	if running := s.Running(); !slices.Equal(running, ordinals) {
		s.t.Fatalf("the pods %v run, want %v", running, ordinals)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	first := s.Node(ordinals[0])
	for _, i := range ordinals {
		s.must(s.Node(i).WaitReady(ctx))
		if s.Node(i).Snapshot().ClusterID != first.Snapshot().ClusterID {
			s.t.Fatalf("%s belongs to a second cluster", name(i))
		}
	}
	s.await("only these pods are members, and stay", func() bool {
		nodes := first.Snapshot().Nodes
		return len(nodes) == len(ordinals) && !slices.ContainsFunc(nodes, func(n *clusterkit.Node) bool {
			return n.Intent != ""
		})
	})
	for key := range s.written {
		if _, err := s.App(ordinals[key%len(ordinals)]).notes.Get(ctx, fmt.Sprint(key)); err != nil {
			s.t.Fatalf("read note %d of %d: %v", key, s.written, err)
		}
	}
}

// expectBlockedLeave checks that the health of a pod comes to report a blocked leave, with the given reason.
func (s *set) expectBlockedLeave(ordinal int, reason string) {
	s.t.Helper()
	s.await("health says that "+reason, func() bool {
		return strings.Contains(fmt.Sprint(s.Node(ordinal).Health().Find(topology.ProblemLeaveBlocked)), reason)
	})
}

// replaceAsTheyExit creates each of the signaled pods again, a while after it has exited.
func (s *set) replaceAsTheyExit(startup time.Duration, ordinals ...int) {
	s.t.Helper()
	pending := slices.Clone(ordinals)
	s.await("all pods are replaced", func() bool {
		pending = slices.DeleteFunc(pending, func(i int) bool {
			select {
			case <-s.App(i).exited:
				if time.Since(s.App(i).exitedAt) >= startup {
					s.createPods(i)
					return true
				}
			default:
			}
			return false
		})
		return len(pending) == 0
	})
}

// expectAdviceToScaleUp checks that the cluster is broken, and that its health says how to repair it.
func (s *set) expectAdviceToScaleUp() {
	s.t.Helper()
	s.await("health says to scale up", func() bool { return strings.Contains(s.problems(0), "scale up again") })
}
