package matrix

// storeMutations are the known defects in the protection of a program's own data.
var storeMutations = []mutation{
	// A node leaves alone the data that it does not know.
	{
		defect: "a new cluster takes the databases of another",
		edits:  []edit{{"store/bookmark.go", "b.Cluster != clusterTag(clusterID)", "false"}},
		test:   "store.TestAdmit_NewClusterRefusesTheDatabasesOfAnotherUntilTheDirectoriesReturn", symptom: anyFailure,
	},
	{
		defect: "a member overwrites the database of another cluster",
		edits:  []edit{{"store/bookmark.go", `return t.path != "" && found.isForeignTo(t.owner)`, "return false"}},
		test:   "store.TestAdmit_MemberLeavesTheDatabaseOfAnotherClusterAlone", symptom: anyFailure,
	},
	{
		defect: "a joining node overwrites rows that no cluster has written",
		edits:  []edit{{"store/admit.go", "if err == nil && !empty {", "if err == nil && !empty && false {"}},
		test:   "store.TestAdmit_JoiningNodeKeepsRowsThatItsClusterHasNotWritten", symptom: anyFailure,
	},
	{
		defect: "initial members do not ask each other for their data",
		edits:  []edit{{"store/admit.go", "err == nil && ask != nil {", "err == nil && false {"}},
		test:   "store.TestAdmit_NoClusterFormsWithoutTheDataOfAnInitialMember", symptom: anyFailure,
	},
	{
		defect: "a durable store needs no bookmark",
		edits:  []edit{{"store/lifecycle.go", "return errNoBookmark", "_ = errNoBookmark"}},
		test:   "store.TestAdmit_DurableStoreNeedsABookmarkAndKeepsItsRowsWhenItAddsOne", symptom: anyFailure,
	},

	// An old volume never wins.
	{
		defect: "a store in DataDir has no witnesses",
		edits:  []edit{{"store/lifecycle.go", "backend == nil && !start.IsVolatile", "false"}},
		test:   "store.TestInDataDir_OldVolumeLoses", symptom: anyFailure,
	},
	{
		defect: "a witness forgets what it has heard when it crashes",
		edits:  []edit{{"store/witness.go", "maps.Copy(w.state.Heard, last.Heard)", ""}},
		test:   "store.TestOldVolume_TwoLoseAgainstTheThirdNode", symptom: anyFailure,
	},
	{
		defect: "a new learner counts as a witness",
		edits: []edit{{
			"store/inquiry.go", "hasAnswered && (!r.Emptied || slices.Contains(held, p.Index))",
			"hasAnswered && len(held) >= 0",
		}},
		test: "store.TestOldVolume_WaitsAmongNodesThatNeverHadThePartition", symptom: anyFailure,
	},
	{
		defect: "two followers never hear each other's bookmarks",
		edits:  []edit{{"store/witness.go", "w.hearLocked(nodeID, request.Told)", ""}},
		test:   "store.TestOldVolume_LosesInEveryOrderOfThreeStarts", symptom: anyFailure,
	},
	{
		defect: "further starts advance an old bookmark past its witnesses",
		edits:  []edit{{"store/record.go", "return r.Witness.Doubted", "return stampOf(found)"}},
		test:   "store.TestOldVolume_WaitsAmongNodesThatNeverHadThePartition", symptom: anyFailure,
	},
	{
		defect: "promote does not end the wait for a witness",
		edits:  []edit{{"store/inquiry_operator.go", "e.promoted[p.Index] = true", ""}},
		test:   "store.TestInquiry_EndsWithAWitnessOrAnOperator", symptom: anyFailure,
	},
	{
		defect: "a primary that waits for a witness counts as failing",
		edits:  []edit{{"store/inquiry_operator.go", "return p.Workload == wait.Workload }", "return false }"}},
		test:   "store.TestInquiry_EndsWithAWitnessOrAnOperator", symptom: anyFailure,
	},

	// What was read stays.
	{
		defect: "Read returns a change that no follower has",
		edits:  []edit{{"store/read.go", "if s.hints.isSettled(in, key) {", "if in.Epoch > 0 {"}},
		test:   "store.TestRead_WaitsForAWriteThatBeginsDuringIt", symptom: anyFailure,
	},
	{
		defect: "Update refuses because of a change that no follower has",
		edits:  []edit{{"store/store.go", "refusedIn = new(token)", ""}},
		test:   "store.TestUpdate_RefusesOnlyBecauseOfWhatAFailoverKeeps", symptom: anyFailure,
	},
	{
		defect: "a new primary reads a change that its follower lacks",
		edits:  []edit{{"store/inheritance.go", "p.progress == exactly(position{})", "true"}},
		test:   "store.TestRead_AfterAFailoverReplicatesAChangeThatWasInFlight", symptom: anyFailure,
	},
	{
		defect: "a new primary forgets the changes for which its Apply has failed",
		edits:  []edit{{"store/inheritance.go", "in.loose = p.loose.byKey", ""}},
		test:   "store.TestRead_AfterAFailoverReplicatesWhatTheOtherFollowerLacks", symptom: anyFailure,
	},
	{
		defect: "a failed write that the primary cannot keep counts as safe",
		edits:  []edit{{"store/unsettled.go", "resolver{s}.markUncertainLocked(t, change.Key)", ""}},
		test:   "store.TestRead_OfMoreFailedWritesThanThePrimaryKeeps", symptom: anyFailure,
	},
	{
		defect: "a clean stop makes the primary forget what its followers lack",
		edits:  []edit{{"store/lifecycle.go", "state.Tail = s.history.tail()", ""}},
		test:   "store.TestRead_OfAFailedWriteSurvivesARestartOfAllNodes", symptom: anyFailure,
	},
	{
		defect: "a crash makes the primary forget that a write has failed",
		edits:  []edit{{"store/lifecycle.go", "s.failedKeys = state.FailedKeys", ""}},
		test:   "store.TestRead_OfAFailedWriteWaitsBrieflyAfterACrash", symptom: anyFailure,
	},
	{
		defect: "a read cannot complete a write while the partition lacks its minimum",
		edits:  []edit{{"store/read.go", "ctx = ownership.IgnoreMinimum(ctx)", ""}},
		test:   "store.TestRead_AfterAFailoverReplicatesWhatTheOtherFollowerLacks", symptom: anyFailure,
	},
	{
		defect: "CheckStore never delivers a delayed request to the database",
		edits:  []edit{{"clustertest/database.go", "_, _ = server.Write(request)", "_ = request"}},
		test:   "clustertest.TestCheckStore_FailsAWriteThatCommitsAfterItsError", symptom: anyFailure,
	},

	// A store with hooks keeps its data.
	{
		defect: "a copy ends after MinCopyTime although its goroutine runs",
		edits: []edit{{
			"hooks/copy.go", `case copyWait <= 0 && progress.background.label == "":`, "case copyWait <= 0:",
		}},
		test: "hooks.TestBackgroundCopy_LastsAsLongAsItsGoroutines", symptom: anyFailure,
	},
	{
		defect: "the next copy overlaps the goroutine of the one before",
		edits:  []edit{{"hooks/background.go", `return progress.background.label != "" &&`, "return false &&"}},
		test:   "hooks.TestBackgroundCopy_NextCallWaitsForTheEarlierGoroutines", symptom: anyFailure,
	},
	{
		defect: "an idle connection prolongs a copy",
		edits:  []edit{{"hooks/background.go", "!housekeeping.MatchString(calls[0])", "housekeeping != nil"}},
		test:   "hooks.TestBackgroundCopy_IdleConnectionsDoNotCount", symptom: anyFailure,
	},
	{
		defect: "a stack that the profile cuts off counts as idle",
		edits:  []edit{{"hooks/background.go", "len(calls) > maxIdleFrames ||", ""}},
		test:   "hooks.TestBackgroundCopy_RequestsInFlightCount", symptom: anyFailure,
	},
	{
		defect: "a new node becomes ready while its source is down",
		edits: []edit{{
			"internal/status/lifecycle/ready.go", "(wasAwaited && isSeen)", "(wasAwaited && isSeen && false)",
		}},
		test: "internal/systemtest.TestReady_WaitsForALostSource", symptom: anyFailure,
	},
	{
		defect: "a restart ends the wait for a source that is down",
		edits: []edit{{
			"internal/status/lifecycle/ready.go", "(isRestarted && wasLostBeforeRestart(",
			"(false && isRestarted && wasLostBeforeRestart(",
		}},
		test: "internal/systemtest.TestReady_WaitsForALostSource", symptom: anyFailure,
	},
	{
		defect: "a new node waits for a node that it has not seen",
		edits: []edit{{
			"internal/status/lifecycle/ready.go", "slices.ContainsFunc(t.Nodes, hasKeptRunning)",
			"hasKeptRunning != nil",
		}},
		test: "internal/systemtest.TestReady_DoesNotWaitForASourceThatItHasNotSeen", symptom: anyFailure,
	},
	{
		defect: "a build that cannot copy becomes ready",
		edits: []edit{{
			"internal/status/lifecycle/ready.go", "slices.ContainsFunc(p.Replicas, failsElsewhere)",
			"failsElsewhere != nil",
		}},
		test: "internal/systemtest.TestReady_WaitsWhileTheCopiesOfACanaryFail", symptom: anyFailure,
	},
	{
		defect: "the cluster misses a loss that an old DataDir reports",
		edits: []edit{{
			"internal/node/data_loss.go", "n.Ownership.StoreGeneration()+1, uint64(time.Now().UnixNano())",
			"n.Ownership.StoreGeneration()+1, n.identity.RunID()",
		}},
		test: "store.TestOldVolume_IsALossEvenIfItsNodeHasReportedALaterOne", symptom: anyFailure,
	},
	{
		defect: "a failover ignores OnPosition",
		edits: []edit{{
			"raftstore/fsm/failover.go", "opts.skipWait || !d.awaitsSuccessors(p, p.FormerPrimary)", "true",
		}},
		test: "raftstore/fsm.TestScripts", symptom: anyFailure,
	},
	{
		defect: "a failover waits for a silent follower forever",
		edits:  []edit{{"raftstore/fsm/failover.go", "opts.skipWait || !d.awaitsSuccessors", "!d.awaitsSuccessors"}},
		test:   "raftstore/fsm.TestScripts", symptom: anyFailure,
	},
	{
		defect: "a failover compares positions although a node has an older release",
		edits:  []edit{{"raftstore/fsm/failover.go", "d.next.ClusterVersion < comparingVersion || ", ""}},
		test:   "raftstore/fsm.TestScripts", symptom: anyFailure,
	},
	{
		defect: "balancing gives roles to the follower that was behind",
		edits:  []edit{{"rebalance/failed_handovers.go", "fsm.MayHavePartialCopies(n) && ", "false && "}},
		test:   "internal/systemtest.TestFailoverPosition_BalancingLetsTheOthersCatchUp", symptom: anyFailure,
	},
	{
		defect: "an unfit primary hands over without comparing positions",
		edits:  []edit{{"raftstore/fsm/apply_move.go", "d.awaitsSuccessors(p, move.From)", "false"}},
		test:   "internal/systemtest.TestFailoverPosition_PromotesTheFollowerThatIsAhead", symptom: anyFailure,
	},

	// A build that cannot copy harms no sound node.
	{
		defect: "a node that cannot copy keeps its share, so healing overloads another",
		edits: []edit{{
			"rebalance/target.go", "slow[n.ID] || failing[n.ID] ||", "slow[n.ID] || (false && failing[n.ID]) ||",
		}},
		test: "rebalance.TestFaultyBuild_OverloadsNoSoundNode", symptom: anyFailure,
	},
	{
		defect: "health names neither a failing copy nor a permanent goroutine",
		edits:  []edit{{"hooks/problems.go", "topology.RoleReplica, topology.RoleLearner,", "topology.RoleReplica,"}},
		test:   "hooks.TestBackgroundCopy_ProblemsNameTheGoroutine", symptom: anyFailure,
	},
}
