package matrix

const (
	raftRequests  = "raftstore/workarounds_raft_requests.go"
	raftDisk      = "raftstore/internal/disk/workarounds_raft.go"
	raftTransport = "raftstore/internal/transport/workarounds_raft.go"
	// raftHistories must find a defect from random seeds, without a script.
	raftHistories = "raftstore.TestRaftHistories"
)

// raftMutations are the known defects in the way that we run hashicorp/raft.
var raftMutations = []mutation{
	{
		defect: "a heartbeat takes Raft's fast path",
		edits: []edit{
			{"raftstore/internal/transport/transport.go", "Peers Tracker", "Peers Tracker; fast func(raft.RPC)"},
			{
				raftTransport, "SetHeartbeatHandler(func(raft.RPC)) {}",
				"SetHeartbeatHandler(handler func(raft.RPC)) { t.fast = handler }",
			},
			{
				"raftstore/internal/transport/server.go", "for requests := t.requests; ; {",
				`requests := t.requests
				if isHeartbeat(rpc) {
					t.fast(rpc)
					requests = nil
				}
				for {`,
			},
		},
		test: raftHistories, seeds: 2000, symptom: "has two leaders",
	},
	{
		defect: "a former leader compares requests with the entries under its snapshot",
		edits: []edit{
			{raftDisk, "s.log.Has(end)", "s.log.tail.Load() >= end.Index"},
			{
				raftRequests, "trimToSnapshot(req, s.snapshots.Newest())",
				`if s.disk.ReadEntry(req.PrevLogEntry, new(raft.Log)) != nil {
					trimToSnapshot(req, s.snapshots.Newest())
				}`,
			},
		},
		test: raftHistories, seeds: 2000, symptom: "(has not caught up|no leader commits)",
	},
	{
		defect: "the entries under a snapshot stay in the log",
		edits:  []edit{{raftDisk, "s.log.Has(end)", "s.log.tail.Load() >= end.Index"}},
		test:   raftHistories, seeds: 2000, symptom: `committed entry \d+ has changed`,
	},
	{
		defect: "a vote's term is stored before its candidate",
		edits: []edit{{
			raftDisk, "if err := l.writeValue(keyVotedFor, candidate);",
			"_ = l.writeValue(keyVoteTerm, l.voteTerm)\n	if err := l.writeValue(keyVotedFor, candidate);",
		}},
		test: raftHistories, seeds: 2000, symptom: "has half a vote",
	},
	{
		defect: "a heartbeat waits for a stalled disk",
		edits:  []edit{{raftTransport, "= 50 * time.Millisecond", "= time.Hour"}},
		test:   "internal/node.TestDiskStall_OnFollowersSparesTheOtherNodes", symptom: "want no",
	},
	{
		defect: "a vote belongs to an address",
		edits:  []edit{{raftRequests, "		identifyCandidate(req)\n", ""}},
		test:   "raftstore.TestVote_IsRepeatedOnlyForTheSameNode", symptom: "a second candidate has got the vote",
	},
	{
		defect:  "a voter refuses a candidate whose promotion it has missed",
		edits:   []edit{{raftRequests, "len(voters) > 0", "len(voters) < 0"}},
		test:    "raftstore.TestElection_SucceedsAlthoughAVoterHasMissedThePromotionOfTheCandidate",
		symptom: "the new voter leads",
	},
	{
		defect:  "a voter learns of its demotion before the commit",
		edits:   []edit{{raftTransport, " || isPendingDemotion(to, e, args)", ""}},
		test:    "raftstore.TestElection_SucceedsAlthoughTheLeaderFailsDuringADemotion",
		symptom: "three of four voters have a leader",
	},
	{
		defect: "the term of an interrupted bootstrap counts",
		edits:  []edit{{raftDisk, "return term == 1 &&", "return false &&"}},
		test:   "raftstore.TestBootstrap_CompletesAfterACrashAtAnyWrite", symptom: "already belongs to a cluster",
	},
	{
		defect: "a follower trusts a commit index beyond the request",
		edits:  []edit{{raftRequests, "req.LeaderCommitIndex = min(", "_ = min("}},
		test:   "raftstore.TestAppendEntries_CommitsNothingBeyondTheRequest", symptom: "never committed",
	},
	{
		defect: "a lagging voter gets a second transfer",
		edits:  []edit{{"raftstore/workarounds_raft.go", "!p.Offered ||", "true ||"}},
		test:   "raftstore.TestTransferLeadership_TriesALaggingVoterOnce", symptom: "has blocked all commits",
	},
}
