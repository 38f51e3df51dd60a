package disk

import "runtime"

// stop handles a fatal storage error on one of Raft's goroutines. The error must stop this node, but not the
// process that embeds it. stop records the failure and exits the goroutine, so the node never votes or
// appends again. The goroutine's deferred calls run, so Raft counts it as finished.
//
// Before SetRunning, the current goroutine belongs to the application, so stop returns the error instead.
//
// Upstream: Config in config.go, as of v1.7.3. Remove this when Config has a callback for fatal errors.
func (h *Health) stop(err error) error {
	if !h.running.Load() {
		return err
	}
	h.Fail(err)
	runtime.Goexit()
	return err
}

// writeVote stores a vote, so that a crash leaves either all of it or nothing that counts.
//
// Raft stores the vote's term first, and then the candidate. After a crash in between, the node would seem to have
// given this term's vote to its previous candidate, and would repeat that vote without comparing the logs. So the
// candidate comes first here. Until the term follows, the vote belongs to an earlier term than the stored current one,
// and Raft ignores it.
//
// Upstream: https://github.com/hashicorp/raft/issues/661. Remove this when persistVote makes one write.
func (l *Log) writeVote(candidate []byte) error {
	if err := l.writeValue(keyVotedFor, candidate); err != nil {
		return err
	}
	return l.writeValue(keyVoteTerm, l.voteTerm)
}

// isInterruptedBootstrap reports whether the stored term is all that a bootstrap has written. Raft stores term 1, and
// then the first entry. After a crash in between, it would have no voters, and yet refuse another bootstrap. The node
// may forget that term, because the first election is that of term 2.
//
// Upstream: BootstrapCluster in api.go. Remove this when it makes one write.
func (l *Log) isInterruptedBootstrap(term uint64) bool { return term == 1 && l.tail.Load() == 0 }

// discardReplacedEntries deletes the entries up to the end of a snapshot, unless the log has the snapshot's last entry.
// Only that proves them to be the committed ones (section 7 of the Raft paper). Raft would keep them, and later send
// them to others as committed. Keeping them could also leave a gap in the log.
//
// Later entries stay, because Raft caches the last index, and must find that entry. They conflict with those of any
// leader, so Raft replaces them with the first entry that it receives. Until then, the node can win no election,
// even after a transfer to it.
//
// Upstream: https://github.com/hashicorp/raft/issues/697. Remove this when installSnapshot discards such a log.
func (s *Snapshots) discardReplacedEntries(end Position) error {
	first, err := s.entries.FirstIndex()
	if err != nil || first == 0 || first > end.Index || s.log.Has(end) {
		return err
	}
	return s.entries.DeleteRange(first, end.Index)
}
