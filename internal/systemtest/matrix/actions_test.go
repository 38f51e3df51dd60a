package matrix

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
)

// This file has the actions from which events are made. Each keeps the ledger and the load up to date.

// gracePeriod is the deadline of Shutdown. Kubernetes allows 30 s, and a node may need 5 s after the deadline.
const gracePeriod = 25 * time.Second

// begin starts an action while calls are in flight.
func (w *world) begin(format string, args ...any) {
	w.t.Helper()
	w.monitor.awaitPage()
	w.load.burst()
	w.observe()
	w.copies.lastAction.Store(new(time.Now()))
	w.logf(format, args...)
}

func (w *world) start(nodes ...int) {
	w.t.Helper()
	w.begin("start %v", nodes)
	for _, i := range nodes {
		w.expect(!slices.Contains(w.cluster.Running(), i), "%s has stopped", nodeID(i))
	}
	w.must("start", w.cluster.Start(nodes...))
	for _, i := range nodes {
		w.load.admit(i)
	}
}

// kill ends processes like kill -9 or a power failure. That destroys the data of a volatile feature.
func (w *world) kill(nodes ...int) {
	w.t.Helper()
	w.begin("kill %v", nodes)
	for _, i := range nodes {
		w.load.withdraw(i)
		w.unsound[i] = true
		isKilled, _ := w.killed.Load(i)
		isKilled.(*atomic.Bool).Store(true)
		w.states.crash(w.cluster.Node(i))
	}
	w.cluster.Kill(nodes...)
	if w.feature.isVolatile() {
		w.giveUp(nodes...)
	}
}

// stop calls Shutdown on the nodes at the same time, which must succeed. Even a volatile feature must lose nothing,
// unless no node remains, or it has no quorum and Shutdown reports the loss.
func (w *world) stop(nodes ...int) {
	w.t.Helper()
	w.terminate(nodes...)()
}

// terminate begins stop, like SIGTERM. The result waits for the rest.
func (w *world) terminate(nodes ...int) (wait func()) {
	w.t.Helper()
	return w.terminateApart(0, nodes...)
}

// terminateApart is like terminate, but each node gets its signal the given time after the previous one.
func (w *world) terminateApart(gap time.Duration, nodes ...int) (wait func()) {
	w.t.Helper()
	hadQuorum := w.hasQuorum()
	w.begin("stop %v", nodes)
	ctx := w.within(gracePeriod)
	errs := make([]error, len(nodes))
	var stops sync.WaitGroup
	for n, i := range nodes {
		w.load.withdraw(i)
		stops.Go(func() {
			time.Sleep(time.Duration(n) * gap)
			errs[n] = w.cluster.Node(i).Shutdown(ctx)
		})
	}
	return func() {
		w.t.Helper()
		stops.Wait()
		w.judgeStop(nodes, hadQuorum, errors.Join(errs...))
	}
}

func (w *world) judgeStop(nodes []int, hadQuorum bool, err error) {
	w.t.Helper()
	if hadQuorum || !w.feature.isVolatile() || !errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		w.must("Shutdown", err)
	}
	switch {
	case w.feature.isVolatile() && len(w.cluster.Running()) == 0:
		w.ledger.destroyAll()
	case w.feature.isVolatile() && err != nil:
		w.giveUp(nodes...)
	case w.feature.isVolatile():
		for _, i := range nodes {
			w.ledger.release(i)
		}
	}
}

// leave removes running nodes from the cluster, one after the other.
func (w *world) leave(nodes ...int) {
	w.t.Helper()
	for _, i := range nodes {
		w.begin("%s leaves", nodeID(i))
		w.load.withdraw(i)
		w.must("Leave", w.cluster.Node(i).Leave(w.within(settleLimit)))
		w.awaitRemoval(i)
		w.ledger.release(i)
	}
}

// hang makes nodes silent without closing their connections, until resume. Virtual time cannot pause a process,
// so they keep running and taking calls. That is the harder case: a replaced primary may try to acknowledge one.
func (w *world) hang(nodes ...int) {
	w.t.Helper()
	w.begin("%v hang", nodes)
	for _, i := range nodes {
		w.hung[i] = true
		w.states.cutOff(w.cluster.Node(i))
		for _, other := range except(w.cluster.Running(), i) {
			w.cut(i, other)
		}
	}
}

func (w *world) cut(a, b int) {
	w.cluster.Cut(a, b)
	w.cluster.Cut(b, a)
}

// delay makes all that a node sends arrive later. If that outlasts the lease, the leader takes the node for lost.
func (w *world) delay(node int, d time.Duration) {
	if w.minLease != 0 && w.minLease < d {
		w.states.cutOff(w.cluster.Node(node))
	}
	w.cluster.Delay(node, d)
}

// resume ends all faults of the network.
func (w *world) resume() {
	w.t.Helper()
	w.begin("the network heals")
	w.cluster.Heal()
	w.states.heal()
	clear(w.hung)
}

// operate runs an operator's command while calls are in flight.
func (w *world) operate(name string, command func() error) {
	w.t.Helper()
	w.begin("operator: %s", name)
	w.must(name, command())
}

// giveUp tells the ledger that the data of stopped nodes is gone.
func (w *world) giveUp(nodes ...int) {
	for _, i := range nodes {
		w.ledger.destroy(i, nil, w.locator())
	}
}

// wipe replaces the disk of a stopped node with an empty one.
func (w *world) wipe(node int) {
	w.t.Helper()
	w.begin("%s loses its disk", nodeID(node))
	w.must("delete the DataDir", os.RemoveAll(w.cluster.DataDir(node)))
	w.giveUp(node)
}

// snapshot copies subdirectories of a running node's DataDir, as a snapshot of its volume would. The result puts
// that copy back while the node is stopped.
func (w *world) snapshot(node int, subdirectories ...string) (rollBack func()) {
	w.t.Helper()
	w.begin("take a snapshot of %q on %s", subdirectories, nodeID(node))
	synctest.Wait() // No goroutine writes a file until virtual time advances.
	copies := make(map[string]string)
	for _, name := range subdirectories {
		dir := filepath.Join(w.cluster.DataDir(node), name)
		copies[dir] = w.cluster.DataDir(node) + ".snapshot-" + name
		w.must("copy the files", copySparse(copies[dir], dir))
	}
	kept, earlierWrites := w.ledger.heldBy(node), len(w.ledger.keys())
	return func() {
		w.t.Helper()
		w.begin("%s gets its snapshot back", nodeID(node))
		w.expect(!w.feature.isStore() || len(w.ledger.keys()) > earlierWrites, "the snapshot lacks writes")
		for dir, saved := range copies {
			w.must("replace the files", errors.Join(os.RemoveAll(dir), os.Rename(saved, dir)))
		}
		w.ledger.destroy(node, kept, w.locator())
	}
}

// copySparse is like os.CopyFS, but leaves holes for zeros. The log of the tables is 64 MiB, and almost empty.
func copySparse(to, from string) error {
	block, zeros := make([]byte, 1<<16), make([]byte, 1<<16)
	return fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return errors.Join(err, os.Mkdir(filepath.Join(to, name), 0o700))
		}
		source, err := os.Open(filepath.Join(from, name))
		if err != nil {
			return err
		}
		defer func() { _ = source.Close() }()
		target, err := os.OpenFile(filepath.Join(to, name), os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		var offset int64
		for err == nil {
			var n int
			if n, err = source.Read(block); !bytes.Equal(block[:n], zeros[:n]) {
				_, err = target.WriteAt(block[:n], offset)
			}
			offset += int64(n)
		}
		if errors.Is(err, io.EOF) {
			err = target.Truncate(offset)
		}
		return errors.Join(err, target.Close())
	})
}

// pass lets time pass under load. Even virtual days would take minutes, because the nodes renew their leases five
// times per second. So pass skips most of a long duration on the only clock that has timers of hours: that of the
// planner. It does so in steps, because one decision starts the timer of the next.
func (w *world) pass(d time.Duration) {
	w.t.Helper()
	const (
		longestSleep = 2 * time.Minute
		steps        = 4
		// stepPause lets the copies of one step finish before the next would time them out.
		stepPause = 5 * time.Second
	)
	w.logf("%v pass", d)
	if d <= longestSleep {
		time.Sleep(d)
		return
	}
	defer w.copies.areSlow.Store(w.copies.areSlow.Swap(false)) // No copy is slow compared with hours.
	for range steps {
		for _, i := range w.cluster.Running() {
			attach.Of(w.cluster.Node(i)).AdvancePlanner(d / steps)
		}
		time.Sleep(stepPause)
	}
}
