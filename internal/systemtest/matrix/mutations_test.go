package matrix

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var mutateFlag = flag.Bool("mutate", false, "check that the matrix finds each defect in mutations")

// mutation puts a defect back into the library.
type mutation struct {
	defect string
	edits  []edit
	// cell must then fail, with an output that matches the regular expression symptom.
	cell, symptom string
	// test takes the place of cell for a defect that needs exact timing. It has the form "directory.TestName".
	test string
	// seeds is how many seeds a seeded test gets in each run. With 0, it has its default.
	seeds int
}

// edit replaces the only occurrence of correct in a file of the module.
type edit struct{ file, correct, defective string }

const (
	lostWrites = `acknowledged writes are lost although a node had them`
	// staleReplica is the symptom of a replica that lacks a write, whether or not it has become the primary.
	staleReplica = `(lacks the acknowledged key|` + lostWrites + `)`
	// anyFailure is the symptom in a test that checks only one rule. A build that fails does not have it.
	anyFailure = "--- FAIL"
	// unequalReplicas and wrongValue are symptoms in the tests of package store.
	unequalReplicas = "still waiting until the replicas are equal"
	wrongValue      = `has ".*" for .* in partition-\d+, want`
)

// mutations are the known defects. Their cells are part of the short run, so CI finds them too.
var mutations = []mutation{
	{
		defect: "the result of an entry depends on the node that applies it",
		edits: []edit{{
			"raftstore/fsm.go", "	m.remember(entry.Index, next)",
			"	next = new(*next)\n	next.PublishedRestore = m.logPath\n	m.remember(entry.Index, next)",
		}},
		cell: "tables/kill-leader/3-nodes", symptom: "a node has reported the problem topology_differs",
	},
	{
		defect: "a node waits for a stalled log",
		edits:  []edit{{"internal/util/guard/queue.go", "time.After(callTimeout)", "time.After(time.Second)"}},
		cell:   "tables/stalled-log-hang/3-nodes", symptom: "a caller waits at most 10 ms",
	},
	{
		defect: "a method that fails has changed the value of the next one",
		edits:  []edit{{"internal/codec/editor.go", "return copied, ok", "return original, ok"}},
		cell:   "methods/kill-leader/3-nodes", symptom: "want each even one once",
	},
	{
		defect: "the archiver misses a loss of writes that it has not read yet",
		edits:  []edit{{"replica/internal/backup/changes.go", "p.LossIndex > known.Version", "p == nil"}},
		cell:   "tables/promote/3-nodes", symptom: "the archiver has learned of the loss",
	},
	{
		defect: "the archiver misses a restore",
		edits:  []edit{{"internal/backup/archive/fault.go", " && old.RestoredAt == table.RestoredAt", ""}},
		cell:   "memory-machines/restore-machine/3-nodes", symptom: "the archiver has a silent gap",
	},
	{
		defect: "only the primary's log serves the archiver",
		edits: []edit{{
			"replica/internal/backup/round.go", "routes.InSync(shard.Partition)", "routes.InSync(shard.Partition)[:0]",
		}},
		cell: "tables/pods-scale-in/3-nodes", symptom: "the archiver has a needless gap",
	},
	{
		defect: "a new node is ready before an old one may stop",
		edits:  []edit{{"internal/status/lifecycle/ready.go", "isNewOwner && t.LacksRedundancy(p)", "false"}},
		cell:   "tables/rolling-update/3-nodes", symptom: "the shutdown was cut short",
	},
	{
		defect: "a volatile node is ready after a restart, before it has any data",
		edits:  []edit{{"raftstore/fsm/apply_node.go", "!sameDataDir || lostData ||", "!sameDataDir ||"}},
		cell:   "volatile-hooks/rolling-restart/2-nodes", symptom: "lose their data",
	},
	{
		defect: "a planned restart counts as a failure of the node",
		edits: []edit{{
			"rebalance/evidence.go", "holds || f.Kind != factActive || announced[f.Incarnation] {",
			`!holds && f.Kind == factActive {
				next[fact{Kind: factFlap, Incarnation: f.Incarnation, Session: f.Session}] = now
			} else {`,
		}},
		cell: "tables/drop/3-nodes", symptom: "has suspended a sound node",
	},
	{
		defect: "a store that has missed no write copies while writes wait for it",
		edits:  []edit{{"raftstore/fsm/readmit.go", "!hasOwnStores || d.mayBeReadmitted(p, r)", "!hasOwnStores"}},
		cell:   "durable-hooks/two-short-outages/3-nodes", symptom: "waiting until all partitions accept calls",
	},
	{
		defect: "a store is readmitted although a power failure has cost it writes",
		edits:  []edit{{"raftstore/fsm/readmit.go", "r.Position == primary.Position &&", ""}},
		cell:   "durable-hooks/forgetful-disk/3-nodes", symptom: staleReplica,
	},
	{
		defect: "requests do not count as load",
		edits:  []edit{{"rebalance/load/meter.go", "m.add(partition, key, unitsPerRequest)", ""}},
		cell:   "tables/load-shift/3-nodes", symptom: "the calls count as load",
	},
	{
		defect: "work ends with the lease",
		edits:  []edit{{"internal/config/config.go", "cmp.Or(o.RideThrough, lease.DefaultRideThrough)", "0"}},
		cell:   "jobs/hang-follower/2-nodes", symptom: "has interrupted a healthy node",
	},
	{
		defect: "a node that is down loses its replicas without a replacement",
		edits: []edit{
			{"internal/topology/spare.go", "case r == nil:", "case r == nil, !t.Active(nodeID):"},
			{"raftstore/fsm/former.go", "if n.State == topology.NodeDown &&", "if false &&"},
		},
		cell: "tables/two-machines/2-nodes", symptom: lostWrites,
	},
	{
		defect: "an election ignores the positions",
		edits: []edit{{
			"raftstore/fsm/election.go",
			"d.resume(p, d.newestReplica(p))",
			`for i := range p.Replicas {
				p.Replicas[i].Position, p.Replicas[i].Committed = topology.Position{}, topology.Position{}
			}
			d.resume(p, d.newestReplica(p))`,
		}},
		cell: "tables/remove-last-in-sync/3-nodes", symptom: lostWrites,
	},
	{
		defect: "an election trusts an in-sync replica with an older disk",
		edits: []edit{{
			"internal/topology/election.go",
			"(shouldHaveAllWrites && !p.isOutdated(&r))", "shouldHaveAllWrites",
		}},
		cell: "durable-hooks/older-than-learner/3-nodes", symptom: "not true that a partition waits",
	},
	{
		defect: "nothing names a disk that has lost acknowledged entries",
		edits:  []edit{{"raftstore/fsm/election.go", "d.mutableNode(n).Rollbacks++", ""}},
		cell:   "tables/forgetful-disk/3-nodes", symptom: "no warning says",
	},
	{
		defect: "nodes that stop together take the last copy with them",
		edits: []edit{{
			"raftstore/fsm/stopping.go", "return n != stopping && n.CanTakeReplicas() &&", "return false &&",
		}},
		cell: "volatile-hooks/stop-copies/3-nodes", symptom: lostWrites,
	},
	{
		defect: "the last nodes of a cluster fail to hand over to one that has no quorum",
		edits:  []edit{{"internal/node/membership/peers.go", "= goneVoters > 0 &&", "= false &&"}},
		cell:   "tables/all-stop-in-turn/5-nodes", symptom: "the shutdown was cut short",
	},
	{
		defect: "a program without data reports a lost disk as a loss of data",
		edits:  []edit{{"internal/topology/storage.go", "return p.InSync() > 0 &&", "return false &&"}},
		cell:   "routes/accept-loss/3-nodes", symptom: "has recorded 1 losses",
	},
	{
		defect: "a move holds back the requests that its handlers wait for",
		edits: []edit{{
			"workload/internal/quiesce/quiesce.go", "	if r.attempt == nil {",
			"	r.late.All = true\n	if r.attempt == nil {",
		}},
		cell: "routes/rolling-restart/3-nodes", symptom: "has not ended",
	},
	{
		defect: "a move does not wait for the job that saves",
		edits: []edit{{
			"workload/internal/hold/release.go", "time.Since(r.jobsCanceledAt) < grace", "grace < 0",
		}},
		cell: "late-saves/drain/3-nodes", symptom: "has lost unsaved changes",
	},
	{
		defect: "the last node cancels its jobs after the quorum has gone",
		edits:  []edit{{"internal/node/stop.go", "m.workloads.Get().CancelJobs()", ""}},
		cell:   "tables/all-stop-apart/3-nodes", symptom: `Shutdown: .*job "save" failed`,
	},
	{
		defect: "a stopping node keeps its clients until it closes their connections",
		edits:  []edit{{"http/mount/mount.go", "&& m.IsWithdrawing()", "&& false"}},
		cell:   "tables/kept-alive-clients/3-nodes", symptom: "kept-alive client: no response",
	},
	{
		defect: "an interrupted handler completes its response",
		edits: []edit{{
			"workload/internal/route/response.go", "func (r *response) fail() {",
			"func (r *response) fail() {\n	if r.flushed {\n		r.done = true\n		return\n	}",
		}},
		cell: "routes/hang-two-of-five/5-nodes", symptom: "looks complete",
	},
	{
		defect: "an item is sent again after its response was lost",
		edits:  []edit{{"workload/internal/call/delivery.go", "errors.Is(err, rpc.ErrNotSent) {", "err != nil {"}},
		cell:   "functions/kill-leader/3-nodes", symptom: "runs twice",
	},
	{
		defect: "an owner runs the last item first",
		edits: []edit{{
			"workload/internal/call/owner.go", "append(g.tasks, &tasks[i])", "append([]*task{&tasks[i]}, g.tasks...)",
		}},
		cell: "functions/rolling-restart/3-nodes", symptom: "is out of order",
	},
	{
		defect: "a query hides its missing partitions",
		edits:  []edit{{"workload/internal/call/delivery.go", "missing[p] = item.Err", "_ = p"}},
		cell:   "functions/hang-leader/3-nodes", symptom: "a query does not cover",
	},
	{
		defect: "a successor continues from a periodic checkpoint",
		// Either rule alone gets it the final one.
		edits: []edit{
			{"workload/internal/state/roles.go", "return s.handOver(ctx, sh, t)", "return nil"},
			{"workload/internal/state/checkpoint.go", "s.isFinal && s.version.epoch+1 == epoch", "true"},
		},
		cell: "states/rolling-restart/3-nodes", symptom: lostWrites,
	},
	{
		defect: "checkpoints are far more than an interval apart",
		edits: []edit{{
			"workload/internal/state/sender.go", "max(interval-interval/10-latency,", "max(40*interval,",
		}},
		cell: "states/kill-leader/3-nodes", symptom: lostWrites,
	},
	{
		defect: "a state starts empty without OnLoss",
		edits:  []edit{{"workload/internal/state/roles.go", "s.options.OnLoss != nil", "false"}},
		cell:   "states/power-failure/3-nodes", symptom: "lost without a report",
	},
	{
		defect: "both halves of a split state keep the same keys",
		edits: []edit{{
			"workload/internal/state/values.go", "into.setValue(moved,", "_ = moved; into.setValue(from.value,",
		}},
		cell: "states/split/3-nodes", symptom: "AskAll through .* twice",
	},
	{
		defect: "a job starts while its predecessor rides through",
		edits:  []edit{{"internal/topology/straggler.go", "found && s.Delays(kind)", "found && false"}},
		test:   "internal/systemtest.TestRideThrough_SuccessorsWaitButRequestsDoNot", symptom: "has begun on",
	},
	{
		defect: "a lock passes on while its holder rides through",
		edits:  []edit{{"replica/lock/internal/queue/queue.go", "t.ID == previousHolder &&", "false &&"}},
		test:   "internal/systemtest.TestRideThrough_SuccessorsWaitButRequestsDoNot", symptom: "lock has begun on",
	},
	{
		defect: "a copy forgets that it has met its original",
		edits:  []edit{{"internal/node/join/original.go", "j.identity.MarkRefused(reason)", "nil"}},
		cell:   "tables/copied-disk/3-nodes", symptom: "the copy is refused",
	},
	{
		defect: "a handler rides through although its node reaches no majority",
		edits:  []edit{{"raftstore/leadership/inquiry.go", "2*fresh > t.voters", "fresh > 0"}},
		cell:   "routes/hang-leader/3-nodes", symptom: "after it has lost its majority",
	},
	{
		defect: "a voter knows of a replacement only once it has applied it",
		edits:  []edit{{"raftstore/leadership/inquiry.go", "m.Store.LoggedTopology()", "m.Store.Topology()"}},
		test:   "internal/systemtest.TestCutOff_WorkEndsBeforeItsSuccessorCanStart", symptom: "was replaced at",
	},
	{
		defect: "a partition that refuses writes waits for HealAfter",
		edits:  []edit{{"rebalance/urgent.go", "if in.Settings.HealAfter < 0 ||", "if true ||"}},
		cell:   "tables/kill-two-of-five/5-nodes", symptom: "until all partitions accept calls",
	},
	{
		defect: "an evicted follower becomes a learner, and stays one",
		edits:  []edit{{"replica/internal/replication/lag/membership.go", "case AskLagging:", "case AskNothing:"}},
		cell:   "tables/distant-node/3-nodes", symptom: "FAILED: (split|drain|the verification)",
	},
	{
		defect: "a primary marks its last successor out of sync",
		edits: []edit{
			{
				"internal/topology/settings.go", "CountFunc(p.Replicas, remains) < t.MinInSyncReplicas(p)",
				"CountFunc(p.Replicas, remains) < 1",
			},
			{"hooks/ownership/replicate.go", "canSucceed := r.hasMinimum() ||", "canSucceed := true ||"},
		},
		cell: "durable-hooks/stores-pause-in-turn/3-nodes", symptom: "no partition is offline",
	},
	{
		defect: "a store that has missed a write gets the next one",
		edits:  []edit{{"raftstore/fsm/transition.go", "if needsNewCopy &&", "if false && needsNewCopy &&"}},
		cell:   "durable-hooks/store-blocked/3-nodes", symptom: "not true that under 1 % of the writes wait",
	},
	{
		defect: "writes keep waiting for a slow store",
		edits:  []edit{{"hooks/ownership/followers.go", "return f.cost == maxCost", "return false"}},
		cell:   "durable-hooks/store-slow/3-nodes", symptom: "not true that under 1 % of the writes wait",
	},
	{
		defect: "a primary that accuses all its followers is never a suspect",
		edits:  []edit{{"rebalance/evidence.go", "if count >= 2 &&", "if false &&"}},
		cell:   "durable-hooks/sole-accuser/3-nodes", symptom: "until all partitions accept calls",
	},
	{
		defect: "roles wait for the copies of a store that misses writes",
		// Either rule alone lets the roles move.
		edits: []edit{
			{"rebalance/schedule.go", " && !r.Missed", ""},
			{"rebalance/target.go", "return s.followCopies()", "return nil"},
		},
		cell: "durable-hooks/next-store-down/3-nodes", symptom: "until all partitions accept calls",
	},
	{
		defect: "the restore of one table ends the locks in another",
		// The original cause was a shift of the partitions' clocks, and no code for that is left.
		edits: []edit{{
			"raftstore/fsm/restore_tables.go", "d.next.PublishedRestore = c.ID",
			`d.next.PublishedRestore = c.ID; d.recordDrop(topology.DroppedTable{Name: "locks", Index: d.index})`,
		}},
		cell: "tables/restore/3-nodes", symptom: "a second caller of a held lock",
	},
	{
		defect: "a loss of quorum is not reported as an outage",
		edits:  []edit{{"internal/status/failover/quorum.go", "if q.expiresAt.IsZero() ||", "if true ||"}},
		cell:   "tables/lost-quorum/3-nodes", symptom: "reports the outage",
	},
	{
		defect: "Invalidate misses the entries of a canary",
		edits: []edit{{
			"cache/shard.go", "s.entries.Invalidate(entryID{key, typeHash})",
			"s.entries.Invalidate(entryID{key, typeHash}); break",
		}},
		cell: "cache/canary-declares-more/3-nodes", symptom: "after the Invalidate",
	},
	{
		defect: "a cache starts every load",
		edits:  []edit{{"cache/service.go", "limit: options.MaxLoads", "limit: 1000"}},
		cell:   "cache/lost-quorum/3-nodes", symptom: "queries in flight",
	},
	{
		defect: "health ignores a node that cannot be dialed",
		edits:  []edit{{"internal/status/health/health.go", " serviceProblems(t, seen),", ""}},
		cell:   "routes/cut-between-followers/5-nodes", symptom: "reports a healthy cluster",
	},
	{
		defect: "a trim ignores what a follower has synced",
		edits: []edit{{
			"replica/internal/machine/progress/tracker.go", "	if through <= floor {",
			"	through = t.own.Synced\n	if through <= floor {",
		}},
		cell: "synced-machines/last-state-unsynced/3-nodes", symptom: "until all partitions accept calls",
	},
	{
		defect: "a replica joins the in-sync set without the state of its machine",
		edits: []edit{{
			"replica/internal/machine/primary.go", "return l.role.awaitsClear ||", "return true ||",
		}},
		// The drain then ends before the state has been copied.
		cell: "memory-machines/drain/3-nodes", symptom: "not true that a copy was slow",
	},
	{
		defect: "an error also matches the outcome of its cause",
		edits:  []edit{{"internal/outcome/outcome.go", "agrees := ", "agrees := true || "}},
		cell:   "memory-machines/overdue-shutdown/3-nodes", symptom: "an error matches the outcomes",
	},
	{
		defect: "a write without a response counts as refused",
		edits:  []edit{{"replica/internal/router/exchange.go", "Outcome(x.mayHaveApplied(),", "Outcome(false,"}},
		cell:   "tables/overdue-shutdown/3-nodes", symptom: "is stored, although its error denies an effect",
	},
	{
		defect: "a checkpoint does not call Sync",
		edits: []edit{{
			"replica/internal/machine/checkpoint.go", `a.callWithin(a.machine.ApplyTimeout, "Sync", a.open.Sync)`, "nil",
		}},
		cell: "synced-machines/power-failure/3-nodes", symptom: "until all partitions accept calls",
	},
	{
		defect: "a state serves under a new binary without a comparison",
		edits:  []edit{{"replica/internal/machine/new_build.go", "; !r.machine.Checksums {", "; true {"}},
		cell:   "synced-machines/rollout-opens-less/3-nodes", symptom: "writes are missing before the rollback",
	},
	{
		defect: "a rollback keeps the state that the faulty build has spoiled",
		edits:  []edit{{"replica/internal/machine/verdict/verdict.go", "= isSpoiled &&", "= false && isSpoiled &&"}},
		cell:   "synced-machines/rollout-erases/2-nodes", symptom: "until the new processes are ready",
	},
	{
		defect: "nothing checks the build that follows a new checksum version",
		edits:  []edit{{"replica/internal/machine/verdict/survey.go", "return Baseline", "return Uncompared"}},
		cell:   "memory-machines/rollout-during-trial/2-nodes", symptom: "want only the first",
	},
	{
		defect: "a catch-up has the newest change first",
		edits:  []edit{{"store/history.go", "slices.Reverse(missed)", ""}},
		cell:   "durable-backend/hang-follower/3-nodes", symptom: staleReplica,
	},
	{
		defect: "a replica accepts the change of a former primary",
		edits:  []edit{{"store/follower.go", "m.to.Epoch < max(p.epoch, known.Epoch)", "false"}},
		cell:   "durable-backend/late-write/3-nodes", symptom: staleReplica,
	},
	{
		defect: "a learner drops the changes that it has held back",
		edits:  []edit{{"store/backlog.go", "b.count++", ""}},
		cell:   "durable-backend/drain/3-nodes", symptom: staleReplica,
	},
	{
		defect: "the position of a replica ignores a gap",
		edits:  []edit{{"store/position.go", "hasSucceeded && s.from == p.complete", "hasSucceeded"}},
		cell:   "durable-backend/one-write-missed/3-nodes", symptom: staleReplica,
	},
	{
		defect: "a node trusts its positions although the database has an older bookmark",
		edits: []edit{{
			"store/bookmark.go", "switch found := parseBookmark(text); {",
			"if last != nil { last.Bookmark = parseBookmark(text) }; switch found := parseBookmark(text); {",
		}},
		cell: "durable-backend/restored-disk/3-nodes", symptom: staleReplica,
	},
	{
		defect: "a failed send leads to no comparison",
		edits:  []edit{{"store/link.go", "ls.failures.Add(1)", ""}},
		test:   "store.TestRepair_BringsAFailedWriteToAllReplicas", symptom: unequalReplicas,
	},
	{
		defect: "a new position leads to no comparison",
		edits:  []edit{{"store/partition.go", "p.newSeries++", ""}},
		test:   "store.TestRepeat_GivesUpForACopy", symptom: unequalReplicas,
	},
	{
		defect: "a repair begins while the databases still fail",
		edits:  []edit{{"store/repair.go", "Add(-quietPeriod)", "Add(0)"}},
		test:   "store.TestRepair_WaitsForTheEndOfTheFault", symptom: "a follower is out",
	},
	{
		defect: "a repair counts on a follower that has not responded",
		edits:  []edit{{"store/repair.go", "working <= t.Min", "working < t.Min"}},
		test:   "store.TestFollowerToRepair", symptom: "the other may not work",
	},
	{
		defect: "a failed change is not repeated",
		edits:  []edit{{"store/lifecycle.go", "a.goroutines.Go(repeater(a).repeatFailedChanges)", ""}},
		test:   "store.TestRepair_BringsAFailedWriteToAllReplicas", symptom: unequalReplicas,
	},
	{
		defect: "a repeat overwrites a later write",
		edits:  []edit{{"store/repeat.go", "p.failed[f.Key] != f ||", "p == nil ||"}},
		test:   "store.TestRepeat_NeverOverwritesALaterWrite", symptom: wrongValue,
	},
	{
		defect:  "a failed repeat blames its node",
		edits:   []edit{{"store/apply.go", "if !c.write.isRepeat {", "if true {"}},
		test:    "store.TestRepeat_OfAChangeThatAlwaysFailsBlamesNoNode",
		symptom: "(is suspended|has a new primary|have copied)",
	},
	{
		defect: "a copy hides a failed change",
		edits:  []edit{{"store/learner.go", "p.progress.unsureIn = l.transition.Epoch", ""}},
		test:   "store.TestCopy_WithAnUnnumberedChangeIsNotTakenForEqual", symptom: unequalReplicas,
	},
	{
		defect: "a copy hides a change that is being applied",
		edits:  []edit{{"store/transfer.go", "return !p.isBusy() ||", "return true ||"}},
		test:   "store.TestCopy_WithAnUnnumberedChangeIsNotTakenForEqual", symptom: unequalReplicas,
	},
	{
		defect:  "an update trusts an emptied database",
		edits:   []edit{{"store/store.go", "s.confirmRead(ctx)", "error(nil)"}},
		test:    "store.TestUpdate_ReplicatesNothingFromAnEmptiedDatabase",
		symptom: "(the update returns|" + wrongValue + ")",
	},
	{
		defect: "a valid bookmark proves nothing after a crash",
		edits:  []edit{{"internal/node/data_loss.go", "true, proof.Incarnation", "true, 0"}},
		test:   "store.TestCrash_OfAllNodesRefusesNoWriteForACopy", symptom: "writes have failed for",
	},
	{
		defect: "a crashed follower has no position",
		edits:  []edit{{"store/partition.go", "have.unsureIn == 0 ||", "true ||"}},
		test:   "store.TestReturn_CatchesUpOrCopies", symptom: "has copied 6 partitions, want 2",
	},
	{
		defect: "a position survives Load",
		edits:  []edit{{"store/partition.go", "s.bookmarks.erase(ctx, index)", "nil"}},
		test:   "store.TestCrash_DuringLoadLeavesNoPosition", symptom: unequalReplicas,
	},
	{
		defect: "a position from before a crash is used in a later epoch",
		edits:  []edit{{"store/position.go", "p.unsureIn != 0 && p.unsureIn != epoch", "false"}},
		test:   "store.TestCatchUp_AlwaysEndsEqualToThePrimary", symptom: `seed \d+, step`,
	},
	{
		defect: "a position survives a reported loss",
		edits:  []edit{{"store/lifecycle.go", "state.Generation != s.generation", "false"}},
		test:   "store.TestReturn_CatchesUpOrCopies", symptom: "has copied . partitions, want 6",
	},
	{
		defect:  "an old volume passes for a crashed one, although a running node knows better",
		edits:   []edit{{"store/inquiry.go", "e.isOld = e.isOld || answer.isAheadOf(doubted)", ""}},
		test:    "store.TestOldVolume_LosesIfItIsTheLastInSync",
		symptom: "(" + unequalReplicas + "|" + wrongValue + ")",
	},
	{
		defect: "health does not explain a rejected copy",
		edits:  []edit{{"store/calls.go", "key.method == methodLoad ||", ""}},
		test:   "store.TestHealth_ExplainsWhyAFollowerRejectsData", symptom: "health says",
	},
	{
		defect:  "a primary that has not committed its loss serves an empty copy",
		edits:   []edit{{"store/transfer.go", " || !s.isRegisteredIn(s.ownership.Topology())", ""}},
		test:    "store.TestBookmark_KeepsAPrimaryFromBeingCopiedUntilItsLossIsCommitted",
		symptom: "loads the output of the emptied database",
	},
	{
		defect:  "a node keeps the changes of an assignment that it has missed",
		edits:   []edit{{"store/lifecycle.go", "a.goroutines.Go(sweeper(a).dropStrays)", ""}},
		test:    "internal/systemtest/stores.TestLeftovers_NodeKeepsNoRowsOfAnAssignmentThatItHasMissed",
		symptom: anyFailure,
	},
	{
		defect: "a node drops the rows of another cluster",
		edits:  []edit{{"store/leftovers.go", "clusterTag(t.ClusterID) != formerCluster", "false"}},
		test:   "store.TestReturn_WithoutDataDirDropsOnlyTheRowsOfItsOwnCluster", symptom: "has kept 0 partitions",
	},
	{
		defect: "a store serves during its restore",
		edits:  []edit{{"store/restore.go", "if s.ownership.Topology().Restore.ReplacesStore() {", "if false {"}},
		test:   "cmd/clusterkit.TestRestore_ServesNothingAfterACrashUntilItIsRepeated", symptom: anyFailure,
	},
	{
		defect: "a restore lets the calls in flight continue",
		edits:  []edit{{"store/restore.go", "RaisesTokens: true}", "RaisesTokens: false}"}},
		test:   "cmd/clusterkit.TestRestore_EndsTheCallsThatBeganBeforeIt", symptom: anyFailure,
	},
	{
		defect: "a restore keeps a position from during Load",
		edits:  []edit{{"store/restore_partition.go", "p.progress = progress{} // A learner", "// A learner"}},
		test:   "cmd/clusterkit.TestRestore_OvertakesACopyOfTheHalfLoadedPartition", symptom: anyFailure,
	},
	{
		defect: "a restore leaves a follower its old data",
		edits:  []edit{{"store/restore_partition.go", "r.Session <= loadedAt || r.Readmitted", "false"}},
		test:   "cmd/clusterkit.TestRestore_MakesEveryFollowerCopyAndSuspendsNone", symptom: anyFailure,
	},
	{
		defect: "a backup takes the Save of a former primary",
		edits:  []edit{{"store/export.go", "return check()\n}", "return nil\n}"}},
		test:   "cmd/clusterkit.TestBackup_HasTheStoreWhateverHappensDuringSave", symptom: anyFailure,
	},
	{
		defect: "a discarded restore lets a half-loaded store serve",
		edits:  []edit{{"raftstore/fsm/restore_tables.go", "if restore.ReplacesStore() {", "if false {"}},
		test:   "raftstore/fsm.TestRestore_OfAStoreEndsOnlyWhenItIsPublished", symptom: anyFailure,
	},
	{
		defect: "CheckStore deletes no absent key",
		edits: []edit{{
			"clustertest/check_events.go", "{absent, first, first, second, absent, absent, first}",
			"{first, second, absent}",
		}},
		test: "clustertest.TestCheckStore_FailsAChangeThatNeverSucceeds", symptom: anyFailure,
	},
	{
		defect: "CheckStore overlooks a failed write that vanishes",
		edits:  []edit{{"clustertest/check_failed.go", "case seen != nil && read", "case false && read"}},
		test:   "clustertest.TestCheckStore_FailsReplicasThatDifferAfterAFailedWrite", symptom: anyFailure,
	},
	{
		defect: "a node that has stopped without a quorum is suspended",
		edits: []edit{{
			"rebalance/suspensions.go", "n.State == topology.NodeDown || in.Leases[n.Process()].Renewing",
			"true",
		}},
		test: "rebalance.TestSuspension_WaitsUntilASilentNodeRenewsItsLease", symptom: anyFailure,
	},
	{
		defect: "each primary waits again for a blocked store",
		edits:  []edit{{"hooks/ownership/followers.go", "\tf.cost = maxCost\n", ""}},
		test:   "hooks/ownership.TestFollower_AWaitInVainCostsTheWholeAllowance", symptom: anyFailure,
	},
}

// TestMutations shows that the checks of the matrix can fail. For each defect, it compiles the library with a fix
// reverted, and expects a cell to find that. Without -mutate it checks only that the edits still apply.
func TestMutations(t *testing.T) {
	// A cell chooses its victims from the placement and the Raft leader, which differ between runs.
	const runs = "-count=5"
	for _, m := range slices.Concat(mutations, raftMutations, storeMutations) {
		t.Run(m.defect, func(t *testing.T) {
			overlay := writeOverlay(t, m.edits)
			if !*mutateFlag {
				return
			}
			name, pattern, dir := m.cell, "^TestMatrix$/^"+m.cell+"$", "."
			if directory, test, ok := strings.Cut(m.test, "."); ok {
				name, pattern, dir = test, "^"+test+"$", "../../../"+directory
			}
			args := []string{"test", "-overlay", overlay, "-vet=off", "-failfast", "-short", runs, "-run", pattern, dir}
			if m.seeds > 0 {
				args = append(args, "-args", "-seeds", strconv.Itoa(m.seeds))
			}
			output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
			line := regexp.MustCompile(`.*` + m.symptom + `.*`).Find(output)
			if err == nil || line == nil {
				t.Fatalf("%s has not failed with %q:\n%s", name, m.symptom, output)
			}
			t.Logf("%s: %s", name, strings.TrimSpace(string(line)))
		})
	}
}

// writeOverlay writes edited copies of the files, and returns the path for the flag -overlay of the go command.
func writeOverlay(t *testing.T, edits []edit) string {
	t.Helper()
	replacements := make(map[string]string)
	for _, e := range edits {
		path, err := filepath.Abs(filepath.Join("..", "..", "..", e.file))
		panicOn(err)
		source, err := os.ReadFile(path)
		if count := strings.Count(string(source), e.correct); count != 1 {
			t.Fatalf("%s has %q %d times (%v): adapt the mutation to the code", e.file, e.correct, count, err)
		}
		replacements[path] = filepath.Join(t.TempDir(), filepath.Base(path))
		edited := strings.Replace(string(source), e.correct, e.defective, 1)
		panicOn(os.WriteFile(replacements[path], []byte(edited), 0o600))
	}
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	encoded, err := json.Marshal(map[string]any{"Replace": replacements})
	panicOn(err)
	panicOn(os.WriteFile(overlay, encoded, 0o600))
	return overlay
}
