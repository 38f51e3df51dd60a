package matrix

import (
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

// storeFailures are events in which the store fails, but its node does not.
var storeFailures = []event{
	{name: "store-down", shortSize: 3, needs: []requirement{ownStore}, play: storeDown},
	{name: "store-down-unreported", shortSize: 3, needs: []requirement{ownStore, allOnAll}, play: storeDownUnreported},
	{name: "replica-stores-down", shortSize: 3, needs: []requirement{ownStore, severalNodes}, play: replicaStoresDown},
	{name: "store-cannot-dial", shortSize: 3, needs: []requirement{ownStore, severalNodes}, play: storeCannotDial},
	{name: "all-stores-down", shortSize: 3, needs: []requirement{ownStore, severalNodes}, play: allStoresDown},
	{name: "store-restarts-empty", shortSize: 3, needs: []requirement{ownStore}, play: storeRestartsEmpty},
}

func ownStore(f feature, _ int) string {
	if !f.hasHooks {
		return "the feature has no store apart from its node"
	}
	return ""
}

// probeInterval is how long a program takes to notice that its store has stopped or returned.
const probeInterval = time.Second

func (w *world) hookStore(node int) *hookStore { return w.cluster.App(node).(*hookStore) }

// setStores stops or starts stores, which their programs then report, as docs/own-storage.md says.
func (w *world) setStores(state clusterkit.Impairment, nodes ...int) {
	w.t.Helper()
	w.begin("the stores of %v have the impairment %q", nodes, state)
	for _, i := range nodes {
		w.hookStore(i).isDown.Store(state == clusterkit.ImpairmentStoreDown)
	}
	time.Sleep(probeInterval)
	for _, i := range nodes {
		w.must("ReportImpairment", w.cluster.Node(i).ReportImpairment(w.within(operationLimit), state))
	}
}

// storeDown lasts long enough for the node to abandon its copies. The store then returns with its data.
func storeDown(w *world) {
	node := w.replicasOfAPartition()[0]
	w.setStores(clusterkit.ImpairmentStoreDown, node)
	if w.size > 1 {
		w.expectService()
	}
	w.pass(90 * time.Second)
	w.setStores(clusterkit.ImpairmentNone, node)
	w.expectService()
}

// storeDownUnreported has a program without a probe. The other primaries notice that the node misses their writes.
func storeDownUnreported(w *world) {
	// After an earlier suspension, one node may still lead everything. No other primary could then notice its store.
	w.await("the primary roles are spread", settleLimit, func() error {
		partitions := w.topology().Partitions
		for _, p := range partitions {
			if p.Primary != partitions[0].Primary {
				return w.checkSettled()
			}
		}
		return errors.New("one node leads all partitions")
	})
	node := w.replicasOfAPartition()[0]
	w.begin("the store of %s stops", nodeID(node))
	w.hookStore(node).isDown.Store(true)
	w.expectService()
	w.pass(30 * time.Second)
	w.expectService()
	w.setStores(clusterkit.ImpairmentNone, node)
}

// replicaStoresDown leaves a partition with only the store of its primary, which must go on alone.
func replicaStoresDown(w *world) {
	replicas := w.replicasOfAPartition()[1:]
	w.setStores(clusterkit.ImpairmentStoreDown, replicas...)
	w.expectService()
	w.setStores(clusterkit.ImpairmentNone, replicas...)
}

// storeCannotDial lets the replicas fetch copies from a primary that cannot send them writes. Such copies must fail,
// or the cluster would look healthy. Writes to that primary may fail until the firewall is repaired.
func storeCannotDial(w *world) {
	node := w.replicasOfAPartition()[0]
	w.begin("the store of %s accepts connections, but cannot open any", nodeID(node))
	w.hookStore(node).cannotDial.Store(true)
	w.pass(90 * time.Second) // The load checks the health after each failed call.
	w.hookStore(node).cannotDial.Store(false)
	w.expectService()
}

func allStoresDown(w *world) {
	w.setStores(clusterkit.ImpairmentStoreDown, w.cluster.Running()...)
	w.pass(30 * time.Second)
	w.setStores(clusterkit.ImpairmentNone, w.cluster.Running()...)
	w.expectService()
}

// storeRestartsEmpty ends with a rolling restart, in which an empty store that still counted as in sync would become
// the source of the others. The program does not use the store until it has reported the loss.
func storeRestartsEmpty(w *world) {
	node := w.replicasOfAPartition()[0]
	s := w.hookStore(node)
	w.begin("the store of %s restarts empty", nodeID(node))
	s.isDown.Store(true)
	for _, p := range w.topology().Partitions {
		for key := range s.partition(p.Index) {
			s.remove(key)
		}
	}
	w.must("ReportDataLoss", s.node.ReportDataLoss(w.within(operationLimit)))
	if w.size == 1 {
		w.ledger.destroyAll()
	}
	w.ledger.release(node)
	s.isDown.Store(false)
	if w.size == 1 && !w.feature.isVolatile() {
		w.pass(callLimit)
		offline := s.node.Health().Find(topology.ProblemOffline)
		w.expect(len(offline) > 0, "the partitions wait until an operator accepts the loss")
		w.acceptLoss(offline[0])
	}
	w.expectService()
	rollingRestart(w)
}
