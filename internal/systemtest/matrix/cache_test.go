package matrix

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// rowCount is small, so that an entry from before an event is still cached when its row changes during it.
	rowCount = 24
	maxLoads = 2
	// queryTime is longer than burstLead, so that an action finds loads in flight.
	queryTime = 2 * time.Millisecond
	// stalledPrefix begins the keys whose queries never return by themselves.
	stalledPrefix = "stalled-"
)

// database is the source of the feature "cache". It outlives all nodes, and the zero value is ready to use.
type database struct {
	// versions has the version of each row, and invalidated the latest one for which Invalidate has succeeded.
	mu                    sync.Mutex
	versions, invalidated [rowCount]int64
	turns                 int
	violations            []string
}

// nextRows returns a row to change and a row to read. Each takes all rows in turn.
func (d *database) nextRows() (changed, read int) {
	const readStride = 7919 // a prime, so that the reads reach every row
	d.mu.Lock()
	defer d.mu.Unlock()
	d.turns++
	return d.turns % rowCount, d.turns * readStride % rowCount
}

func (d *database) update(row int) (version int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.versions[row]++
	return d.versions[row]
}

func (d *database) confirm(row int, version int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.invalidated[row] = max(d.invalidated[row], version)
}

func (d *database) read(row int) (version, invalidated int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.versions[row], d.invalidated[row]
}

func (d *database) report(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.violations = append(d.violations, fmt.Sprintf(format, args...))
}

// cacheApp is the feature "cache". Its value has one more field in the larger release, and one less in the smaller.
type cacheApp struct {
	database *database
	nodeID   string
	queries  atomic.Int64
	// get returns the version of a row, or -1 if the value lacks a field.
	get        func(ctx context.Context, key string) (int64, error)
	invalidate func(ctx context.Context, key string) error
}

func declareCache(p process) app {
	type (
		smaller struct{ Version int64 }
		usual   struct{ Version, Usual int64 }
		larger  struct{ Version, Usual, Larger int64 }
	)
	switch p.release {
	case smallerRelease:
		return newCacheApp(p, func(v int64) smaller { return smaller{v} }, func(r smaller) int64 { return r.Version })
	case largerRelease:
		valueOf := func(v int64) larger { return larger{v, 1, 1} }
		return newCacheApp(p, valueOf, func(r larger) int64 { return r.Version })
	default:
		return newCacheApp(p, func(v int64) usual { return usual{v, 1} }, func(r usual) int64 { return r.Version })
	}
}

func newCacheApp[V comparable](p process, valueOf func(version int64) V, versionOf func(V) int64) *cacheApp {
	a := &cacheApp{database: p.database, nodeID: p.node.GetMyNodeID()}
	options := cache.Options{MaxBytes: 1 << 20, MaxLoads: maxLoads}
	rows := cache.New(p.node, "rows", options, func(ctx context.Context, key string) (V, error) {
		version, err := a.query(ctx, key)
		return valueOf(version), err
	})
	a.invalidate = func(ctx context.Context, key string) error { return checked(p.t, rows.Invalidate(ctx, key)) }
	a.get = func(ctx context.Context, key string) (int64, error) {
		value, err := rows.Get(ctx, key)
		err = checked(p.t, err)
		if value != valueOf(versionOf(value)) {
			return -1, err
		}
		return versionOf(value), err
	}
	return a
}

// query reads a row before it waits, so that the result may be outdated when it returns.
func (a *cacheApp) query(ctx context.Context, key string) (version int64, err error) {
	defer a.queries.Add(-1)
	if count := a.queries.Add(1); count > maxLoads {
		a.database.report("%s has %d queries in flight, want at most %d", a.nodeID, count, maxLoads)
	}
	if strings.HasPrefix(key, stalledPrefix) {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	var row int
	if _, err := fmt.Sscan(key, &row); err != nil {
		return 0, err
	}
	version, _ = a.database.read(row)
	wakeup.Sleep(ctx, queryTime)
	return version, ctx.Err()
}

// call abandons a load, reads a row, changes another one, and reads that. Only Invalidate may need a retry.
func (a *cacheApp) call(ctx context.Context, key string) error {
	impatient, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	var abandoned sync.WaitGroup
	defer abandoned.Wait()
	abandoned.Go(func() { _, _ = a.get(impatient, stalledPrefix+key) })

	changed, read := a.database.nextRows()
	if err := a.expectFresh(ctx, read); err != nil {
		return err
	}
	version := a.database.update(changed)
	for err := a.invalidate(ctx, fmt.Sprint(changed)); err != nil; err = a.invalidate(ctx, fmt.Sprint(changed)) {
		if !wakeup.Sleep(ctx, retryPause) {
			return err
		}
	}
	a.database.confirm(changed, version)
	return a.expectFresh(ctx, changed)
}

// expectFresh reads a row, and reports a value that is older than a successful Invalidate.
func (a *cacheApp) expectFresh(ctx context.Context, row int) error {
	_, invalidated := a.database.read(row)
	version, err := a.get(ctx, fmt.Sprint(row))
	if err != nil && ctx.Err() == nil {
		a.database.report("a failure of the cluster has failed a Get on %s: %v", a.nodeID, err)
	}
	if err == nil && version < invalidated {
		a.database.report("%s got version %d of row %d after the Invalidate for version %d",
			a.nodeID, version, row, invalidated)
	}
	return err
}

// checkCache reads every row through every node, and fails the test if any call has seen a violation.
func checkCache(w *world) {
	for _, i := range w.cluster.Running() {
		for row := range rowCount {
			w.must("read a row", w.cluster.App(i).(*cacheApp).expectFresh(w.within(callLimit), row))
		}
	}
	expectNoLoss(w)
	w.database.mu.Lock()
	defer w.database.mu.Unlock()
	if violations := w.database.violations; len(violations) > 0 {
		w.fatalf("the cache has broken its rules %d times: %s", len(violations), violations[0])
	}
}
