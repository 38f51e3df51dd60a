package machine

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

const (
	// monitorInterval is the longest time between two rounds of a node that has machines.
	monitorInterval = 100 * time.Millisecond
	// The pause after a round is minMonitorPause, and monitorPauseFactor times its duration.
	minMonitorPause    = 5 * time.Millisecond
	monitorPauseFactor = 10
)

// monitor is the goroutine that supervises the replicas of a node. It never calls the application and never waits for
// the disk, so it keeps working when they hang.
//
// Each round derives everything from the present. Suppose that the engine has just created a replica of partition 7.
// The next round starts an applier for each machine in it. Later rounds send the applier's progress to the primary,
// tell the server whether it has stopped, and do the work of a primary if this node becomes one.
type monitor struct {
	*Manager
	lastRound time.Time
}

// survey is the engine's state at the start of a round.
type survey struct {
	topology *topology.Topology
	machines []surveyedMachine
}

type surveyedMachine struct {
	record    *topology.Table
	droppedAt uint64
	// logs has the partitions of which the engine has a replica.
	logs map[int]tablestate.LogStatus
}

func (m *monitor) run(ctx context.Context) {
	engineChanged, unsubscribe := m.server.SubscribeToState()
	defer unsubscribe()
	for {
		started := time.Now()
		var due <-chan time.Time
		if s := m.survey(); s.topology != nil {
			m.updateRegistry(ctx, s)
			m.superviseAll(ctx, s)
			if len(s.machines) > 0 {
				due = time.After(monitorInterval)
			}
		}
		if !wakeup.Sleep(ctx, minMonitorPause+min(monitorPauseFactor*time.Since(started), time.Second)) {
			return
		}
		select {
		case <-engineChanged:
		case <-m.changed:
		case <-due:
		case <-ctx.Done():
			return
		}
	}
}

// survey has no topology before the node has registered, and while the engine splits its partitions.
func (m *monitor) survey() (s survey) {
	m.server.Inspect(func(e *engine.Engine) {
		if e.Replication.Topology() == nil || e.Replication.IsSplitting() {
			return
		}
		s.topology = e.Replication.Topology()
		for _, record := range s.topology.Tables {
			if !record.Options.StateMachine {
				continue
			}
			surveyed := surveyedMachine{record: record, logs: make(map[int]tablestate.LogStatus)}
			surveyed.droppedAt = e.Tables.LastDrop(record.StorageName())
			for partition := range s.topology.Partitions {
				if status := e.Tables.LogStatus(partition, record); status.Exists {
					surveyed.logs[partition] = status
				}
			}
			s.machines = append(s.machines, surveyed)
		}
	})
	return s
}

// updateRegistry starts a replica for each log of the engine, and deletes the others.
func (m *monitor) updateRegistry(ctx context.Context, s survey) {
	previous := *m.registry.Load()
	next := make(registry, len(s.machines))
	var added []*applier
	for _, surveyed := range s.machines {
		g := previous[surveyed.record.StorageName()]
		if g == nil || !g.isFor(surveyed.record) {
			g = &group{machine: m.newMachine(s.topology, surveyed)}
		}
		if !hasSameKeys(g.replicas, surveyed.logs) {
			g = &group{machine: g.machine, replicas: maps.Clone(g.replicas)}
			isGone := func(partition int, _ *replica) bool { return !surveyed.logs[partition].Exists }
			maps.DeleteFunc(g.replicas, isGone)
		}
		next[g.storage] = g
	}
	for r := range m.allReplicas {
		if g := next[r.machine.storage]; g == nil || g.replicas[r.partition] != r {
			m.retire(ctx, r)
		}
	}
	for _, surveyed := range s.machines {
		added = append(added, m.addReplicas(ctx, next[surveyed.record.StorageName()], surveyed)...)
	}
	if m.lastRound.IsZero() || !maps.Equal(previous, next) {
		m.registry.Store(&next)
		wakeup.Signal(m.untidy)
	}
	// An applier starts only when the engine can reach its feed.
	for _, a := range added {
		m.claims.release(a.machine.replicaPath(a.partition))
		detach(a.run)
		m.spawn(a.comparer.run)
	}
}

func hasSameKeys(replicas map[int]*replica, logs map[int]tablestate.LogStatus) bool {
	return maps.EqualFunc(replicas, logs, func(*replica, tablestate.LogStatus) bool { return true })
}

func (m *Manager) newMachine(t *topology.Topology, surveyed surveyedMachine) *machine {
	record := surveyed.record
	return &machine{
		Declaration: *cmp.Or(m.config.Declared[record.Name], &undeclared), record: record,
		storage:   record.StorageName(),
		droppedAt: surveyed.droppedAt, roots: cmp.Or(record.Partitions, t.InitialPartitions),
		path: filepath.Join(Dir(m.config.Options.DataDir), dirName(record)),
	}
}

// addReplicas creates the missing replicas of a group that is not in the registry yet, and claims their directories.
// It leaves out those whose directories are still being deleted.
func (m *monitor) addReplicas(ctx context.Context, g *group, surveyed surveyedMachine) (added []*applier) {
	for partition := range surveyed.logs {
		if g.replicas[partition] != nil || !m.claims.claim(g.replicaPath(partition)) {
			continue
		}
		if g.replicas == nil {
			g.replicas = make(map[int]*replica)
		}
		g.replicas[partition] = newReplica(ctx, m.Manager, g.machine, partition)
		added = append(added, newApplier(g.replicas[partition]))
	}
	return added
}

// superviseAll does the work of one round for all replicas.
func (m *monitor) superviseAll(ctx context.Context, s survey) {
	now := time.Now()
	// A pause of this process must not look like an application that hangs.
	elapsed := min(now.Sub(m.lastRound), 2*monitorInterval)
	m.lastRound = now

	received, costs := m.reports.latest(), make(map[string]time.Duration)
	health := make(map[int]server.MachineHealth)
	byPrimary := make(map[string]reportSet)
	for _, surveyed := range s.machines {
		for partition, log := range surveyed.logs {
			p := s.topology.Partitions[partition]
			own := p.Replica(m.host.ID())
			r := m.replicaOf(surveyed.record, partition)
			if r == nil || own == nil {
				health[partition] = max(health[partition], server.MachinesUnproven)
				continue
			}
			r.observe(elapsed, costs)
			if r.comparer.mustYield(s.topology, p, own) {
				health[partition] = server.MachinesDamaged
			} else if h, _ := r.health(p, own); h != server.MachinesSound {
				health[partition] = max(health[partition], h)
			}
			report := r.report(p, own, log)
			r.leader.lead(s.topology, log, report, received)
			if p.Primary != "" && p.Primary != own.Node {
				if byPrimary[p.Primary] == nil {
					byPrimary[p.Primary] = make(reportSet)
				}
				byPrimary[p.Primary][r.id()] = report
			}
		}
	}
	m.server.SetMachineHealth(health)
	m.server.Inspect(func(e *engine.Engine) { e.Replication.Lag().Charge(costs) })
	m.keepRoomToOpen()
	m.reports.publish(ctx, byPrimary)
}

// observe ages the current step, wakes an applier that waits for its log, and adds to the costs of the nodes.
func (r *replica) observe(elapsed time.Duration, costs map[string]time.Duration) {
	r.mu.Lock()
	hung := r.step.hangs()
	if r.step.isObserved {
		r.step.age += elapsed
	}
	r.step.isObserved = true
	startsToHang := r.step.hangs() && !hung
	var attrs []any
	if startsToHang {
		attrs = append(r.stepAttrsLocked(), "error", r.faultLocked().text)
	}
	if r.awaitsLog.Load() {
		wakeup.Signal(r.wake)
	}
	if r.leader.role != nil {
		r.leader.role.tracker.Charge(elapsed, costs)
	}
	r.results.prune(time.Now())
	r.mu.Unlock()

	if startsToHang {
		r.failWaiters()
		r.manager.logger.Error("a state machine hangs", attrs...)
	}
}

// health returns whether the replica counts as stopped, and if so why. own is its record in the partition p.
func (r *replica) health(p *topology.Partition, own *topology.Replica) (health server.MachineHealth, cause fault) {
	r.mu.Lock()
	f, phase, parent := cmp.Or(r.faultLocked(), r.comparer.faultLocked()), r.phase, r.awaitedParent
	hasCaughtUp := r.hasCaughtUp && !r.hasStandingLocked(verdict.Pending) && !r.comparer.isRepairSource.Load()
	copyProblem := cmp.Or(r.copier.failures.problem, "it is copying a snapshot")
	behind := max(r.feed.lag(), time.Duration(r.feed.backlog())*r.commandTime)
	r.mu.Unlock()
	switch {
	case f != nil:
		return server.MachinesDamaged, *f
	case phase == PhaseCopying && (own.State == topology.ReplicaInSync || p.NoIntactReplica()):
		// A learner that copies is ordinary, unless it can expect no snapshot.
		return server.MachinesDamaged, fault{text: "its directory does not fit its log: " + copyProblem}
	case phase == PhaseApplying && hasCaughtUp && behind > minBacklog*r.machine.ApplyTimeout && own.Node != p.Primary &&
		own.State == topology.ReplicaInSync && p.InSync() <= r.manager.host.Topology().MinInSyncReplicas(p):
		// A slow follower that writes need cannot leave. As the primary, it would serve nothing until it has caught up.
		return server.MachinesDamaged, fault{text: "it is far behind its log: find out why Apply is slow there"}
	case parent != nil:
		health, cause = parent.health(p, own)
		cause = fault{text: "it waits for the split of " + topology.PartitionID(parent.partition) + ": " + cause.text}
		return max(health, server.MachinesUnproven), cause
	case phase == PhaseUndeclared || (phase == PhaseApplying && hasCaughtUp):
		return server.MachinesSound, cause
	}
	return server.MachinesUnproven, cause
}

// report returns what the primary needs to know about the replica. log must be from before the call.
func (r *replica) report(p *topology.Partition, own *topology.Replica, log tablestate.LogStatus) progress.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	report := progress.Report{Epoch: p.Epoch, Session: own.Session, Commands: r.commands, Pace: r.pace.Means}
	if !log.IsCurrent || !r.log.fits {
		return report
	}
	report.Synced, report.Applied = r.synced, r.applied
	report.IsSuspect = r.machine.isDeclared() && !r.state.Checks.Standing.Serves()
	// A comparison holds the log only while commands have room.
	if r.comparer.heldLog != nil && r.log.volume.Bytes() < 2*r.log.retainBytes()+logLimitMargin/2 {
		report.Synced = min(report.Synced, max(*r.comparer.heldLog, r.log.floor))
	}
	switch {
	case r.phase == PhaseUndeclared:
		report.Activity = progress.Undeclared
	case r.phase == PhaseApplying && r.faultLocked() == nil:
		report.Activity = progress.Applying
		report.Lag = r.feed.lag()
	default:
		report.Activity = progress.Paused
	}
	return report
}
