package raftstore

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// checks holds what the nodes of a history have claimed, and reports the first claim that contradicts another.
type checks struct {
	report func(violation string)

	mu         sync.Mutex
	violated   bool
	leaders    map[uint64]string   // the UUID of each term's leader
	committed  map[uint64]raft.Log // by index
	topologies map[uint64][]byte   // encoded, by version
	candidates map[uint64][]string // the addresses that have requested a vote in each term
	addresses  map[string][]string // those that each node has had
}

func newChecks(report func(violation string)) *checks {
	return &checks{
		report: report, leaders: make(map[uint64]string), committed: make(map[uint64]raft.Log),
		topologies: make(map[uint64][]byte), candidates: make(map[uint64][]string),
		addresses: make(map[string][]string),
	}
}

// violateLocked reports a violation, unless it may be the consequence of an earlier one.
func (c *checks) violateLocked(format string, args ...any) {
	if !c.violated {
		c.violated = true
		c.report(fmt.Sprintf(format, args...))
	}
}

// checkRequest checks what a request says about the leader of its term, and about committed entries.
func (c *checks) checkRequest(req raft.WithRPCHeader) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch req := req.(type) {
	case *raft.RequestVoteRequest:
		c.candidates[req.Term] = append(c.candidates[req.Term], string(req.Addr))
	case *raft.InstallSnapshotRequest:
		c.checkLeaderLocked(req.Term, string(req.ID))
	case *raft.AppendEntriesRequest:
		c.checkLeaderLocked(req.Term, string(req.ID))
		for _, entry := range req.Entries {
			if entry.Index <= req.LeaderCommitIndex {
				c.checkEntryLocked(fmt.Sprint("the leader of term ", req.Term), *entry)
			}
		}
	}
}

func (c *checks) checkLeaderLocked(term uint64, uuid string) {
	if known, ok := c.leaders[term]; ok && known != uuid {
		c.violateLocked("term %d has two leaders: %s and %s", term, known, uuid)
	}
	c.leaders[term] = uuid
}

func (c *checks) checkEntryLocked(holder string, entry raft.Log) {
	known, ok := c.committed[entry.Index]
	if ok && (known.Term != entry.Term || known.Type != entry.Type || !bytes.Equal(known.Data, entry.Data)) {
		c.violateLocked("committed entry %d has changed: it had term %d, and %s has another one of term %d",
			entry.Index, known.Term, holder, entry.Term)
	}
	c.committed[entry.Index] = entry
}

// checkLog checks the stored entries of a process from after the index checked to its commit index, which it returns.
func (c *checks) checkLog(p *process, checked uint64) uint64 {
	commit := p.store.raft.CommitIndex()
	c.mu.Lock()
	defer c.mu.Unlock()
	for index := checked + 1; index <= commit; index++ {
		var entry raft.Log
		if p.store.disk.ReadEntry(index, &entry) == nil { // A snapshot may have replaced it.
			c.checkEntryLocked(p.name, entry)
		}
	}
	return commit
}

// checkTopology checks a topology that a node is about to publish.
func (c *checks) checkTopology(name string, before, after *topology.Topology) {
	encoded, err := fsm.EncodeSnapshot(after)
	c.mu.Lock()
	defer c.mu.Unlock()
	known, ok := c.topologies[after.Version]
	switch {
	case err != nil:
		c.violateLocked("%s cannot encode version %d: %v", name, after.Version, err)
	case after.Version < before.Version:
		c.violateLocked("the topology of %s goes back from version %d to %d", name, before.Version, after.Version)
	case ok && !bytes.Equal(known, encoded):
		c.violateLocked("index %d has two topologies, one of them on %s", after.Version, name)
	}
	c.topologies[after.Version] = encoded
}

// checkLeases checks that at most one process may act as the primary of a partition. An overlap can begin only with a
// new lease or a new topology, so the check runs after each of those.
func (c *checks) checkLeases(processes []*process) {
	owners := make(map[int][]string)
	for _, p := range processes {
		if t := p.store.Topology(); p.leases.Valid(p.registrationIn(t)) {
			for _, partition := range t.Partitions {
				if partition.Primary == p.name {
					owners[partition.Index] = append(owners[partition.Index], p.name)
				}
			}
		}
	}
	c.checkOwners(owners)
}

func (c *checks) checkOwners(owners map[int][]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for partition, names := range owners {
		if len(names) > 1 {
			c.violateLocked("two leases cover partition %d: those of %v", partition, names)
		}
	}
}

// checkStoredVote checks the vote that a process finds at its start.
func (c *checks) checkStoredVote(p *process) {
	c.mu.Lock()
	c.addresses[p.name] = append(c.addresses[p.name], p.store.config.Address)
	c.mu.Unlock()
	voteTerm, _ := p.store.disk.GetUint64([]byte("LastVoteTerm")) // Both are missing until the first vote.
	candidate, _ := p.store.disk.Get([]byte("LastVoteCand"))
	if voteTerm != 0 && voteTerm == p.store.Term() { // Raft ignores a vote of an earlier term.
		c.checkVote(p.name, voteTerm, string(candidate))
	}
}

// checkVote checks that a vote names a candidate of its term, or the voter, which may have crashed before it asked.
func (c *checks) checkVote(voter string, term uint64, candidate string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, addr := range slices.Concat(c.candidates[term], c.addresses[voter]) {
		if strings.HasSuffix(candidate, addr) {
			return
		}
	}
	c.violateLocked("%s has half a vote: it names %q, which was no candidate in term %d", voter, candidate, term)
}

func TestChecks_RejectContradictions(t *testing.T) {
	t.Parallel()
	appendRequest := func(leader string, term, entryTerm, commit uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ID: []byte(leader)}, Term: term, LeaderCommitIndex: commit,
			Entries: []*raft.Log{{Index: 7, Term: entryTerm}},
		}
	}
	version := func(n uint64, cluster string) *topology.Topology {
		return &topology.Topology{Version: n, ClusterID: cluster}
	}
	for want, contradict := range map[string]func(*checks){
		"two leaders":    func(c *checks) { c.checkRequest(appendRequest("b", 2, 2, 7)) },
		"has changed":    func(c *checks) { c.checkRequest(appendRequest("b", 3, 3, 7)) },
		"two topologies": func(c *checks) { c.checkTopology("b", version(6, "c"), version(7, "other")) },
		"goes back":      func(c *checks) { c.checkTopology("b", version(7, "c"), version(6, "c")) },
		"two leases":     func(c *checks) { c.checkOwners(map[int][]string{0: {"a", "b"}}) },
		"half a vote":    func(c *checks) { c.checkVote("b", 3, "a:1") },
	} {
		var got string
		c := newChecks(func(violation string) { got = violation })
		c.checkRequest(&raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{Addr: []byte("a:1")}, Term: 2})
		c.checkVote("b", 2, "a:1")
		c.checkRequest(appendRequest("a", 2, 2, 7))
		c.checkRequest(appendRequest("c", 1, 1, 6)) // It is not committed.
		c.checkTopology("a", version(6, "c"), version(7, "c"))
		c.checkOwners(map[int][]string{0: {"a"}, 1: {"b"}})
		if got != "" {
			t.Fatalf("a correct history is rejected: %s", got)
		}
		if contradict(c); !strings.Contains(got, want) {
			t.Errorf("got the violation %q, want one with %q", got, want)
		}
	}
}
