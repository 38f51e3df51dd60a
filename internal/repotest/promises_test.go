package repotest

import (
	"regexp"
	"strings"
	"testing"
)

// guarantees maps each promise of docs/guarantees.md to the tests that check it.
var guarantees = map[string][]string{
	"A partition has at most one primary at any instant.": {"TestHistories_RandomFaults"},
	"a new primary has every acknowledged write.":         {"TestElection_NeverLosesAWriteSilently"},
	"The nodes agree on one history of the topology": {
		"TestRaftHistories", "TestTopologyDiffers_IsReportedAndRepaired", "TestTopologyDiffers_IsFoundInABusyCluster",
		"TestChecksum_IsTheSameAfterSnapshotsAndRecoveries", "TestChecksum_NeverChanges",
	},
	"An acknowledged write is on the disk of every in-sync replica": {
		"TestElection_NeverLosesAWriteSilently", "TestPowerFailure_EachReplicaRebuildsFromItsOwnDisk",
	},
	"A table is linearizable for each key":      {"TestTable_IsLinearizableUnderMixedFaults"},
	"Transactions are strictly serializable":    {"TestTransact_ListAppendHistoryIsStrictlySerializable"},
	"A state machine applies each command once": {"TestFailover_AppliesEachCommandOnce"},
	"A planned move loses no write":             {"TestPlannedMovesLoseNothing", "TestMove_SurvivesNodeKill"},
	"A write keeps the fields that its build lacks": {
		"TestRollout_AWriteKeepsTheFieldsThatAMemberDeclares", "TestRollout_AMergeLosesNoConcurrentUpdate",
		"TestRollout_AChangedListElementLosesNoPointerToZero",
	},
	"A node that is cut off cancels its handlers": {"TestCutOff_WorkEndsBeforeItsSuccessorCanStart"},
	"A rolling restart fails no write": {
		"TestRollingRestart", "TestShutdown_WaitsForCopiesAndReportsMissingOnes",
	},
	"A damaged file of a table is repaired": {
		"TestRepair_ReplacesOnlyTheDamagedSpan", "TestKeyLostOnAllReplicas_GetsErrDamaged",
	},
	"The replicas of a store become equal after a failed write.": {
		"TestRepair_BringsAFailedWriteToAllReplicas", "TestRepair_WaitsUntilThePartitionCanSpareTheFollower",
		"TestRandomFaults",
	},
	"What a store's `Read` returns survives a failover": {
		"TestRead_OfAFailedWriteFailsOnlyDuringTheFault", "TestUpdate_RefusesOnlyBecauseOfWhatAFailoverKeeps",
		"TestRead_AfterAFailoverReplicatesWhatTheOtherFollowerLacks", "TestRandomFaults",
	},
	"A store overwrites no database of another cluster": {
		"TestAdmit_NewClusterRefusesTheDatabasesOfAnotherUntilTheDirectoriesReturn",
		"TestAdmit_MemberLeavesTheDatabaseOfAnotherClusterAlone",
		"TestAdmit_JoiningNodeKeepsRowsThatItsClusterHasNotWritten",
	},
	"A restore to a moment has no later write": {
		"TestArchive_RestoresRandomMomentsThroughEvents", "TestArchive_RefusesADamagedOrMissingFileBeforeAnyChange",
	},
	"A stalled log stalls no work of a node.": {
		"TestLogger_StallDelaysOneCallerAndDropsTheExcess", "TestStalledLog_MetricCountsTheDroppedRecords",
		"TestMatrix",
	},
	"A node whose data directory is deleted stops":                 {"TestDataDir_NodeStopsIfItIsDeleted"},
	"A new replica is in sync only after your hook has succeeded.": {"TestHooks_SuccessfulCopyMarksLearnerInSync"},
	"`Write` returns nil only if its node was the only primary": {
		"TestWrite_NoSelfRedirectWithoutLease", "TestWrite_TokenRisesWithEachPrimary", "TestWrite_NeverDeniesItsEffect",
	},
	"A route runs its handler at most once": {
		"TestRoute_NeverRepeatsASentRequest", "TestRideThrough_RespondsOnlyWithALease",
		"TestRoute_NextOwnerWaitsForACanceledHandler", "TestFunc_AnItemRunsAtMostOnceInACrash",
	},
	"A state loses nothing in a planned move": {
		"TestState_PlannedChangesLoseNothingAndFailNoCall", "TestState_ACrashLosesAtMostOneInterval",
	},
	"A query covers each key once": {
		"TestQuery_OutlastsASplitAndCoversEachKeyOnce", "TestQuery_APartialAnswerNamesTheMissingPartitions",
	},
	"An interrupted response never looks complete": {
		"TestResponse_PartNeverLooksComplete", "TestHTTP10_OnlyABrokenResponseEndsWithAReset",
	},
	"The context of a job or a lock ends before its successor starts.": {
		"TestRideThrough_SuccessorsWaitButRequestsDoNot", "TestSingleton_SuccessorWaitsInAPlannedMove",
		"TestLock_HasOneHolderUnderNetworkFaults",
	},
	"After a successful `Invalidate`, a cache returns no value that it had begun to load before.": {
		"TestHistories_NoGetReturnsAnInvalidatedValue",
	},
	"rises with each new owner of a partition, a job or a lock": {
		"TestToken_IncreasesThroughFailoverSplitAndRestore", "TestBootstrap_StartsAboveTheTokensOfAnEarlierCluster",
	},
}

// defenses maps each promise of docs/security.md to the tests that check it. "scripts/test.sh attack" runs the
// attackers against real processes.
var defenses = map[string][]string{
	"A client without credentials cannot read tables, run an operation or join the cluster.": {
		"TestUnauthenticatedClient_CannotChangeState", "TestTLS_JoinRequiresAllCredentials",
		"TestPort_AcceptsPeersDuringFlood", "TestAccess_RejectsUnknownHost", "TestDataDir_UnreadableByOtherUsers",
		"TestGossipKey_DoesNotChangeMembers",
	},
	"A client with a role reaches only the keys of its grants.": {
		"TestRoleClient_StaysWithinItsGrants", "TestLimits_SpanTheConnectionsOfAClient",
	},
	"A server that poses as a node learns no token.": {
		"TestJoin_DoesNotSendTokenToImpostor", "TestSuccessor_GetsNoToken",
	},
	"A flood of connections costs CPU time and memory.": {
		"TestStages_AreBoundedBeforeAuthentication", "TestHandshakeFlood_LeavesTheClusterWorking",
	},
	"Give everyone else only the authority's certificate": {"TestPrintedCredentials_DoNotMakeANode"},
	"To give each node a separate identity":               {"TestCompromisedNode_ActsAsAnotherOnlyWithSecret"},
}

func TestDocs_PromisesHaveTests(t *testing.T) {
	t.Parallel()
	testFunction := regexp.MustCompile(`\nfunc (Test\w+)\(`)
	exists := make(map[string]bool)
	for _, file := range filesOfRepository(t, ".go") {
		for _, match := range testFunction.FindAllStringSubmatch(readText(t, file), -1) {
			exists[match[1]] = true
		}
	}
	for page, promises := range map[string]map[string][]string{
		"docs/guarantees.md": guarantees,
		"docs/security.md":   defenses,
	} {
		text := strings.Join(strings.Fields(readText(t, page)), " ")
		for promise, tests := range promises {
			if !strings.Contains(text, promise) {
				t.Errorf("%s no longer says %q: update the list", page, promise)
			}
			for _, name := range tests {
				if !exists[name] {
					t.Errorf("%q relies on %s, which does not exist", promise, name)
				}
			}
		}
	}
}

func TestDocs_EveryGuaranteeIsListed(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(readText(t, "docs/guarantees.md"), "\n## What holds\n")
	section, _, _ = strings.Cut(section, "\n## ")
	promises := regexp.MustCompile(`\n- \*\*(.*?)\*\*`).FindAllStringSubmatch(section, -1)
	if len(promises) == 0 {
		t.Fatal("docs/guarantees.md lists no guarantees")
	}
	for _, promise := range promises {
		if guarantees[promise[1]] == nil {
			t.Errorf("the guarantee %q has no tests: write them, and add them to the list", promise[1])
		}
	}
}
