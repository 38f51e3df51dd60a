package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// method is the name of a method of Backend.
type method string

const (
	methodApply method = "Apply"
	methodSave  method = "Save"
	methodLoad  method = "Load"
	methodDrop  method = "Drop"
	methodSplit method = "Split"
	methodSwap  method = "SwapBookmark"
)

// allPartitions takes the place of an index for a method that belongs to no partition.
const allPartitions = -1

const (
	// applyHangTimeout is how long a call of Apply may take before it is a problem. Replicate waits equally long.
	applyHangTimeout = 5 * time.Second
	// copyHangTimeout is how long any other call may neither read nor write before it is a problem.
	copyHangTimeout = 30 * time.Second
	// failureMemory is how long a failure remains a problem, unless the method succeeds for that partition.
	failureMemory = 30 * time.Second
	// failingWritesSpan is how long all writes of a partition must fail before the backend is blamed.
	failingWritesSpan = 2 * time.Second
)

// callMonitor runs the methods of the backend, and knows which of them fail or hang. It is safe for concurrent use.
type callMonitor struct {
	logger *slog.Logger

	mu          sync.Mutex
	running     map[*call]struct{}
	streaks     map[replicaMethod]*streak
	lastSuccess time.Time
	rejecting   map[int]bool // the partitions whose replica has rejected data, and has not been in sync since
}

func newCallMonitor(logger *slog.Logger) *callMonitor {
	return &callMonitor{
		logger: logger, running: make(map[*call]struct{}), streaks: make(map[replicaMethod]*streak),
		rejecting: make(map[int]bool),
	}
}

// call is a running method.
type call struct {
	method      method
	partitions  []int
	began       time.Time
	activeAfter atomic.Int64 // the time from began to its last read or write
}

func (c *call) showActivity() { c.activeAfter.Store(int64(time.Since(c.began))) }

func (c *call) lastActivity() time.Time { return c.began.Add(time.Duration(c.activeAfter.Load())) }

type replicaMethod struct {
	method    method
	partition int
}

// streak is a series of failures of one method in one partition.
type streak struct {
	count       uint64
	first, last time.Time
	lastError   string
	isOfWrites  bool // the last failure was that of the node's own change
	isProblem   bool
}

// watch calls f, which calls a method of the backend. It turns a panic into an error, and names the method in any
// error. A success ends the method's streaks in those partitions.
func (m *callMonitor) watch(name method, partitions []int, f func(*call) error) error {
	c := &call{method: name, partitions: partitions, began: time.Now()}
	m.mu.Lock()
	m.running[c] = struct{}{}
	m.mu.Unlock()

	err := guard.Isolate(func() error { return f(c) })
	if guard.FaultOf(err) != nil {
		m.logger.Error("store method panicked", "method", string(name), "error", guard.WithStack(err))
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.running, c)
	if err != nil {
		return fmt.Errorf("store method %s: %w", name, err) // Package health recognizes this beginning.
	}
	m.lastSuccess = time.Now()
	for _, index := range partitions {
		delete(m.streaks, replicaMethod{name, index})
	}
	return nil
}

// run is watch for one partition. A failure is a problem, unless ctx has caused it.
func (m *callMonitor) run(ctx context.Context, name method, partition int, f func(*call) error) error {
	err := m.watch(name, []int{partition}, f)
	if err != nil && ctx.Err() == nil {
		m.recordFailure(name, partition, err)
	}
	return err
}

// recordFailure makes the failure of a method a problem.
func (m *callMonitor) recordFailure(name method, partition int, err error) {
	m.record(replicaMethod{name, partition}, false, err)
}

// recordFailedWrite notes that Apply has failed for a change of this node. That is a problem only if it lasts.
func (m *callMonitor) recordFailedWrite(partition int, err error) {
	m.record(replicaMethod{methodApply, partition}, true, err)
}

// rejectionMeaning precedes the errors of a replica that has rejected data. It leaves room for them in a problem.
const rejectionMeaning = "this replica rejects what its primary has accepted, " +
	"so a constraint spans keys or the schemas differ"

// noteRejection checks whether the backend has rejected data of the partition's primary. If so, the next failures of
// Apply and Load say what that means: a copy usually breaks the same constraint, but its error does not show that.
//
// Only the log gets the attributes. A key must stay out of health, which is part of every bug report.
func (m *callMonitor) noteRejection(partition int, err error, attributes ...any) {
	if !errors.Is(err, clusterkit.ErrInvalid) {
		return
	}
	m.mu.Lock()
	isNew := !m.rejecting[partition]
	m.rejecting[partition] = true
	m.mu.Unlock()
	if isNew {
		m.logger.With(attributes...).Warn("the store has rejected data that its primary has accepted; "+
			"drop the constraint that spans keys, or make the schemas equal", "partition", partition, "error", err)
	}
}

// forgetRejection notes that the replica has caught up, or is gone.
func (m *callMonitor) forgetRejection(partition int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.rejecting, partition)
}

// record extends a streak, and logs when that becomes a problem.
func (m *callMonitor) record(key replicaMethod, isOfWrite bool, err error) {
	m.mu.Lock()
	s := m.extendStreakLocked(key, err)
	isNew := !s.isProblem && (!isOfWrite || s.last.Sub(s.first) >= failingWritesSpan)
	s.isOfWrites, s.isProblem = isOfWrite, s.isProblem || isNew
	m.mu.Unlock()
	if isNew {
		m.logger.Warn("store method failed", "partition", key.partition, "error", err)
	}
}

func (m *callMonitor) extendStreakLocked(key replicaMethod, err error) *streak {
	now, s := time.Now(), m.streaks[key]
	if s == nil || now.Sub(s.last) > failureMemory {
		s = &streak{first: now}
		m.streaks[key] = s
	}
	s.count++
	text := err.Error()
	if m.rejecting[key.partition] && (key.method == methodLoad || errors.Is(err, clusterkit.ErrInvalid)) {
		text = strings.Replace(text, ": ", ": "+rejectionMeaning+": ", 1) // It follows the method's name.
	}
	s.last, s.lastError = now, failures.PrintableError(text)
	return s
}

// wasActiveSince reports whether a call has succeeded, read or written since a time.
func (m *callMonitor) wasActiveSince(since time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c := range m.running {
		if c.method != methodApply && c.lastActivity().After(since) {
			return true
		}
	}
	return m.lastSuccess.After(since)
}

// hasFailedSince reports whether Apply in a partition, or SwapBookmark, has failed since a time, without a success
// after that.
func (m *callMonitor) hasFailedSince(partition int, since time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	isRecent := func(s *streak) bool { return s != nil && s.last.After(since) }
	return isRecent(m.streaks[replicaMethod{methodApply, partition}]) ||
		isRecent(m.streaks[replicaMethod{methodSwap, allPartitions}])
}

// fault is a method that fails or hangs in one partition.
type fault struct {
	replicaMethod
	isHang bool
	// stopsWrites is true if the node cannot serve the partition as its primary.
	stopsWrites bool
	failures    uint64
	text        string
}

// faults returns the present faults, sorted by partition.
func (m *callMonitor) faults(now time.Time) (faults []fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c := range m.running {
		limit := copyHangTimeout
		if c.method == methodApply {
			limit = applyHangTimeout
		}
		if now.Sub(c.lastActivity()) < limit {
			continue
		}
		for _, index := range c.partitions {
			faults = append(faults, fault{
				replicaMethod: replicaMethod{c.method, index}, isHang: true, stopsWrites: c.method == methodApply,
				failures: 1, text: fmt.Sprintf("store method %s: no progress within %v", c.method, limit),
			})
		}
	}
	maps.DeleteFunc(m.streaks, func(_ replicaMethod, s *streak) bool { return now.Sub(s.last) > failureMemory })
	for key, s := range m.streaks {
		if s.isProblem {
			faults = append(faults, fault{
				replicaMethod: key, stopsWrites: s.isOfWrites, failures: s.count, text: s.lastError,
			})
		}
	}
	slices.SortFunc(faults, func(a, b fault) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.text, b.text))
	})
	return faults
}

// problemsOf sums faults up as the problems of hooks, on which the cluster acts. For example, it moves the primary
// roles of a node whose problem has the role primary.
func problemsOf(faults []fault, t *topology.Topology, nodeID string) (problems []topology.ServiceProblem) {
	for _, f := range faults {
		if max(f.partition, 0) >= len(t.Partitions) {
			continue
		}
		first := max(f.partition, 0)
		kind, role := topology.ProblemHookFailing, f.role(t.Partitions[first].Primary == nodeID)
		if f.isHang && role != topology.RolePrimary {
			kind = topology.ProblemHookSlow
		}
		i := slices.IndexFunc(problems, func(p topology.ServiceProblem) bool {
			return p.Kind == kind && p.Workload == topology.HookFor(role)
		})
		if i < 0 {
			i = len(problems)
			problems = append(problems, topology.ServiceProblem{
				Kind: kind, Node: nodeID, Workload: topology.HookFor(role), Partition: first, Error: f.text,
			})
		}
		if f.partition != allPartitions {
			problems[i].Partitions++
		}
		problems[i].Failures += f.failures
	}
	return problems
}

// role returns the role that the fault keeps the node from filling. An optional method stands for itself.
func (f fault) role(isPrimary bool) topology.Role {
	switch {
	case f.stopsWrites && isPrimary:
		return topology.RolePrimary
	case f.method == methodApply:
		return topology.RoleReplica
	case f.method == methodDrop:
		return topology.RoleNone
	case f.method == methodSave || f.method == methodLoad:
		return topology.RoleLearner
	}
	return topology.Role(f.method)
}
