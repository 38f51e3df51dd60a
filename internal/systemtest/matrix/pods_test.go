package matrix

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/pod"
	"github.com/skshohagmiah/clusterkit/internal/testutil/kubeapi"
	"github.com/skshohagmiah/clusterkit/topology"
)

// scalings are changes of a StatefulSet whose pods run package statefulset. No operator takes part.
var scalings = []event{
	{name: "pods-scale-in", shortSize: 3, play: podsScaleIn},
	{name: "pods-scale-to-one", shortSize: 3, needs: []requirement{severalNodes}, play: podsScaleToOne},
	{name: "pods-scale-to-zero", shortSize: 5, play: podsScaleToZero},
	{name: "pods-return-while-leaving", shortSize: 2, needs: []requirement{dataOnDisk}, play: podsReturnWhileLeaving},
	{name: "pods-scale-in-without-api", shortSize: 3, needs: []requirement{keepsItsData}, play: podsScaleInWithoutAPI},
}

func keepsItsData(f feature, _ int) string {
	if f.isVolatile() {
		return "pods that stop together lose the data in their memory"
	}
	return ""
}

const (
	// surplusPods is enough to hold all replicas of a partition, and most votes.
	surplusPods = 4
	// restartLimit is the time in which a pod that does not leave must exit.
	restartLimit = 50 * time.Second
)

// statefulSet plays Kubernetes for the duration of one event.
type statefulSet struct {
	*world
	api        *kubeapi.Server
	accountDir string
	pods       map[int]*runningPod
}

type runningPod struct {
	*pod.Pod
	signal context.CancelFunc
	exit   chan error
}

// newStatefulSet turns the running nodes into pods.
func (w *world) newStatefulSet() *statefulSet {
	s := &statefulSet{
		world: w, api: kubeapi.New("node", 0), accountDir: kubeapi.AccountDir(w.t, nil), pods: map[int]*runningPod{},
	}
	s.want(w.cluster.Running())
	for _, i := range w.cluster.Running() {
		s.preparePod(w.cluster.Node(i))
		s.runPod(i)
	}
	return s
}

// want changes the StatefulSet to the smallest range that has the nodes. Earlier events may have left gaps in it.
func (s *statefulSet) want(nodes []int) {
	if len(nodes) == 0 {
		s.api.Scale(0, 0)
		return
	}
	s.api.Scale(slices.Min(nodes), slices.Max(nodes)-slices.Min(nodes)+1)
}

func (s *statefulSet) preparePod(node *clusterkit.ClusterKit) {
	api := pod.API{URL: "https://api", AccountDir: s.accountDir, Transport: s.api}
	p, err := pod.New(node, api, s.api.CreatePod(node.GetMyNodeID()))
	s.must("prepare the pod", err)
	s.pods[nodeNumber(node.GetMyNodeID())] = &runningPod{Pod: p, exit: make(chan error, 1)}
}

// runPod supervises a node until it stops, which may be in a later event.
func (s *statefulSet) runPod(node int) {
	p := s.pods[node]
	terminated, signal := context.WithCancel(context.Background())
	p.signal = signal
	go func() { p.exit <- p.Run(terminated, nil) }()
}

// scaleUp creates pods, on the volumes of their predecessors, and waits until they are ready.
func (s *statefulSet) scaleUp(added ...int) {
	s.t.Helper()
	s.want(append(s.cluster.Running(), added...))
	s.createPods(added...)
	s.awaitReady(added...)
}

func (s *statefulSet) createPods(nodes ...int) {
	s.t.Helper()
	s.beforeStart = s.preparePod
	s.start(nodes...)
	s.beforeStart = nil
	for _, i := range nodes {
		s.runPod(i)
	}
}

// replaceAsTheyExit creates the successor of each terminating pod when that pod has exited.
func (s *statefulSet) replaceAsTheyExit(nodes ...int) {
	s.t.Helper()
	hasExited := func(i int) bool { return len(s.pods[i].exit) > 0 }
	for len(nodes) > 0 {
		s.await("a pod has had its turn", settleLimit, func() error {
			if !slices.ContainsFunc(nodes, hasExited) {
				return fmt.Errorf("the pods %v still wait", nodes)
			}
			return nil
		})
		next := nodes[slices.IndexFunc(nodes, hasExited)]
		s.awaitExit(restartLimit, next)
		s.createPods(next)
		nodes = except(nodes, next)
	}
}

// scaleDown signals the surplus pods, one shortly after the other.
func (s *statefulSet) scaleDown(surplus ...int) {
	s.t.Helper()
	s.begin("the pods %v are surplus", surplus)
	s.want(except(s.cluster.Running(), surplus...))
	for _, i := range slices.Backward(surplus) {
		s.load.withdraw(i)
		s.api.DeletePod(nodeID(i), time.Hour)
		s.pods[i].signal()
		time.Sleep(100 * time.Millisecond)
	}
}

func (s *statefulSet) awaitExit(limit time.Duration, nodes ...int) {
	s.t.Helper()
	timeout := time.After(limit)
	for _, i := range nodes {
		select {
		case err := <-s.pods[i].exit:
			s.must("Run", err)
		case <-timeout:
			s.fatalf("%s has not exited within %v", nodeID(i), limit)
		}
	}
}

// letLeave scales down, and checks that the surplus pods leave.
func (s *statefulSet) letLeave(surplus ...int) {
	s.t.Helper()
	s.scaleDown(surplus...)
	s.awaitExit(settleLimit, surplus...)
	for _, i := range surplus {
		s.awaitRemoval(i)
		s.ledger.release(i)
	}
}

// addSurplus adds pods quickly, and returns them when they have their share of the data.
func (s *statefulSet) addSurplus() (added []int) {
	defer s.copies.areSlow.Store(s.copies.areSlow.Swap(false))
	added = s.newNodes(surplusPods)
	s.scaleUp(added...)
	s.settle()
	return added
}

// bringBack scales up after pods have stopped with their data, and then lets them leave after all.
func (s *statefulSet) bringBack(surplus []int, endOutage func()) {
	s.copies.areSlow.Store(false)
	s.scaleUp(surplus...)
	s.settle()
	endOutage()
	s.expectStayAndLetLeave(surplus)
}

func (s *statefulSet) expectStayAndLetLeave(surplus []int) {
	for _, i := range surplus {
		s.expect(s.topology().Node(nodeID(i)).Intent == topology.IntentNone, "%s stays", nodeID(i))
	}
	s.letLeave(surplus...)
}

func podsScaleIn(w *world) {
	s := w.newStatefulSet()
	s.letLeave(s.addSurplus()...)
	w.expectSlowCopy()
}

// podsScaleToOne also shows that nodes which have left serve nothing old, because they return on their volumes.
func podsScaleToOne(w *world) {
	s := w.newStatefulSet()
	surplus := w.cluster.Running()[1:]
	s.letLeave(surplus...)
	w.expectService()
	s.scaleUp(surplus...)
}

func podsScaleToZero(w *world) {
	s := w.newStatefulSet()
	all := w.cluster.Running()
	defer w.outage("no pod runs")()
	s.scaleDown(all...)
	s.awaitExit(restartLimit, all...)
	if w.feature.isVolatile() {
		w.ledger.destroyAll()
	}
	w.copies.areSlow.Store(false)
	s.scaleUp(all...)
}

func podsReturnWhileLeaving(w *world) {
	s := w.newStatefulSet()
	surplus := s.addSurplus()
	all := w.cluster.Running()
	s.scaleDown(surplus...)
	time.Sleep(time.Second) // No node leaves within two seconds.
	w.expect(w.topology().Node(nodeID(surplus[0])).Intent == topology.IntentLeave, "the pods are leaving")

	// Kubernetes has deleted the pods, so they must restart. They take turns, and no call fails.
	s.want(all)
	s.replaceAsTheyExit(surplus...)
	s.copies.areSlow.Store(false)
	s.settle()
	s.expectStayAndLetLeave(surplus)
}

func podsScaleInWithoutAPI(w *world) {
	s := w.newStatefulSet()
	surplus := s.addSurplus()
	endOutage := w.outage("the pods do not know that they are surplus")
	s.api.Fail(http.StatusServiceUnavailable)
	s.scaleDown(surplus...)
	s.awaitExit(restartLimit, surplus...)
	s.api.Fail(0)
	s.bringBack(surplus, endOutage)
}
