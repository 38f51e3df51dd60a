package matrix

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

// saveTime is how long a canceled job needs to save. It outlasts the other steps of a handover.
const saveTime = 300 * time.Millisecond

// lateSaves has the acknowledged changes that are only in the memory of a process. It is safe for concurrent use.
type lateSaves struct {
	mu sync.Mutex
	// unsaved has the keys of each job that has not returned.
	unsaved map[*saver][]string
	// staleLoads describes the owners that would have loaded old data since the last check.
	staleLoads []string
}

// saver is one call of the job.
type saver struct {
	process
	token      clusterkit.FencingToken
	isCanceled bool
}

// lateSavesApp is the feature "late-saves". Its route replies before it saves, while the partition's job runs. That job
// saves only when it is canceled, to a database outside the cluster.
type lateSavesApp struct{ route http.Handler }

func declareLateSaves(p process) app {
	s := p.lateSaves
	workload.RunOnPrimary(p.node, "save", func(ctx context.Context, _ int, token clusterkit.FencingToken) error {
		job := &saver{process: p, token: token}
		s.locked(func() {
			s.load(p.node, token.Partition)
			s.unsaved[job] = nil
		})
		<-ctx.Done()
		s.locked(func() { job.isCanceled = true })
		if !p.isKilled.Load() {
			time.Sleep(saveTime)
		}
		s.locked(func() { delete(s.unsaved, job) })
		return nil
	})
	if p.release == largerRelease {
		workload.Singleton(p.node, "extra", func(context.Context, clusterkit.FencingToken) error { return nil })
	}
	keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
	return lateSavesApp{workload.Route(p.node, "changes", keyOf,
		http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			s.locked(func() { s.change(p.node, keyOf(r)) })
		}))}
}

func (s *lateSaves) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unsaved == nil {
		s.unsaved = make(map[*saver][]string)
	}
	f()
}

// change leaves a key to the job of its partition. Without such a job, the key counts as saved. The caller holds s.mu.
func (s *lateSaves) change(node *clusterkit.ClusterKit, key string) {
	p, err := node.GetPartition(key)
	if err != nil {
		return // The node has been killed.
	}
	s.load(node, p.Index)
	for job := range s.unsaved {
		if job.node == node && job.token.Partition == p.Index && job.token.Epoch == p.Epoch && !job.isCanceled {
			s.unsaved[job] = append(s.unsaved[job], key)
		}
	}
}

// load records whether another living process has unsaved keys of a partition. The caller holds s.mu.
func (s *lateSaves) load(node *clusterkit.ClusterKit, partition int) {
	maps.DeleteFunc(s.unsaved, func(job *saver, _ []string) bool { return job.isKilled.Load() })
	for job, keys := range s.unsaved {
		for _, key := range keys {
			if p, err := node.GetPartition(key); err == nil && p.Index == partition && job.node != node {
				s.staleLoads = append(s.staleLoads,
					fmt.Sprintf("%s loads %s before %s has saved it", node.GetMyNodeID(), key, job.node.GetMyNodeID()))
			}
		}
	}
}

func (a lateSavesApp) call(ctx context.Context, key string) error {
	if response, ok := post(ctx, a.route, "/?key="+key, ""); !ok || response.Code != http.StatusOK {
		return fmt.Errorf("status %d: %s", response.Code, response.Body)
	}
	return nil
}

// checkLateSaves allows a loss of unsaved changes only in a failure.
func checkLateSaves(w *world) {
	expectNoLoss(w)
	var staleLoads []string
	w.lateSaves.locked(func() { staleLoads, w.lateSaves.staleLoads = w.lateSaves.staleLoads, nil })
	if w.isPlanned && len(staleLoads) > 0 {
		w.fatalf("a planned event has lost unsaved changes: %s", staleLoads[0])
	}
	if !w.isPlanned {
		// The cluster can settle while a job that the failure has canceled is still saving. This event has lost its
		// keys, so they must not count against the next one.
		w.lateSaves.locked(func() {
			maps.DeleteFunc(w.lateSaves.unsaved, func(job *saver, _ []string) bool { return job.isCanceled })
		})
	}
}
