package raftstore

import (
	"context"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// What this package does because hashicorp/raft does not, each with its upstream reference
// and what would make it superfluous. No release makes any of it so yet, as of v1.8.0.

// awaitFuture waits for a future of raft, and not beyond raft's end. The field that says
// so is set here, before anyone waits: raft does it for some futures only.
//
// Upstream: https://github.com/hashicorp/raft/issues/498, open. It may go when every future
// ends with raft.
func (s *Store) awaitFuture(f raft.Future) error {
	if v := reflect.ValueOf(f); v.Kind() == reflect.Pointer && v.Elem().Kind() == reflect.Struct {
		if stop := v.Elem().FieldByName("ShutdownCh"); stop.IsValid() && stop.CanSet() &&
			stop.Type() == reflect.TypeOf(s.stopped) {
			stop.Set(reflect.ValueOf(s.stopped))
		}
	}
	return f.Error()
}

// stop is called on a goroutine of raft with an error that must end this node, and
// not the process that embeds it. It ends the goroutine: its deferred calls run,
// raft counts it as finished, and nothing of this node votes or appends again. While
// Open runs the caller's own goroutine is at stake, and the error is returned.
//
// Upstream: https://github.com/hashicorp/raft/issues/163: raft panics when its storage fails,
// by intention. It may go when raft returns the error.
func (g *guard) stop(err error) error {
	if !g.running.Load() {
		return err
	}
	g.fail(err)
	runtime.Goexit()
	return err
}

// tellFollowers has them apply what is committed. They learn of it with the next
// entries only, and when there are none raft says so after CommitTimeout: too late
// for a failover, and a shorter timeout would cost every idle node CPU. So each
// follower that has the newest committed entry is sent what raft would send it
// then, an append without entries, which waits for no disk.
//
// Upstream: https://github.com/hashicorp/raft/issues/28: the commit index is sent with
// entries, and not with heartbeats, by intention. It may go when raft sends it at once.
func (s *Store) tellFollowers() {
	term, leading := s.Leading()
	commit := s.disk.durable(s.raft.CommitIndex())
	// What was committed while this node led is of its term since the Barrier. A
	// later leader's entries are not: hence the second look.
	if now, still := s.Leading(); !leading || !still || now != term {
		return
	}
	for _, server := range s.servers() {
		if server.ID == s.id || !s.trans.peers.tell(server.ID, term, commit) {
			continue
		}
		s.await(func() error {
			return s.trans.AppendEntries(server.ID, server.Address, &raft.AppendEntriesRequest{
				RPCHeader: s.header(), Term: term,
				PrevLogEntry: commit, PrevLogTerm: term, LeaderCommitIndex: commit,
			}, &raft.AppendEntriesResponse{})
		})
	}
}

// setPace has a leader send a heartbeat every 0.15 to 0.3 of heartbeatTimeout,
// and not every 0.1 to 0.2 as raft does: that is a third less to be woken for, and
// each follower still answers at least once, and mostly twice, within the half of
// heartbeatTimeout after which the leader would step down.
//
// Upstream: raft derives the pace from HeartbeatTimeout, in replication.go. It may go when
// Config has it.
func (s *Store) setPace(leading bool) {
	rc := s.raft.ReloadableConfig()
	rc.HeartbeatTimeout = heartbeatTimeout
	if leading {
		rc.HeartbeatTimeout = heartbeatTimeout * 3 / 2
	}
	rc.ElectionTimeout = rc.HeartbeatTimeout // raft wants no less
	if err := s.raft.ReloadConfig(rc); err != nil {
		s.log.Warn("cannot change the Raft heartbeat interval", "error", err)
	}
}

// maxAppend is about how many bytes of entries one call takes. A call that
// fails is repeated from its beginning: what went before it stays.
const maxAppend = 512 << 10

// shorten leaves the first entries of a request, as many as one call takes, and returns how
// many bytes they have. Raft goes on behind the last entry that it finds in the request when it
// has succeeded.
//
// Upstream: Config.MaxAppendEntries counts entries, and not what they weigh. It may go when
// there is a limit of bytes.
func shorten(args *raft.AppendEntriesRequest) (size int) {
	for i, e := range args.Entries {
		if size+len(e.Data) > maxAppend && i > 0 {
			args.Entries = args.Entries[:i]
			args.LeaderCommitIndex = min(args.LeaderCommitIndex, args.Entries[i-1].Index)
			break
		}
		size += len(e.Data)
	}
	return size
}

// inject has this node's raft carry a request out as if another node had sent it: a
// TimeoutNow makes it campaign, and a request for a vote makes it enter a later term.
//
// Upstream: api.go has no call for either. It may go when a voter can be told to campaign.
func (s *Store) inject(ctx context.Context, req raft.WithRPCHeader) error {
	return s.do(ctx, func() error {
		a, ok := s.trans.ask(raft.RPC{Command: req})
		if !ok {
			return raft.ErrRaftShutdown
		}
		return a.Error
	})
}

// logIndexes returns the last entry of the log with its term, and where the newest snapshot ends, all
// of one moment. Raft tells them in text only.
//
// Upstream: Stats in api.go. It may go when there are calls that return numbers.
func (s *Store) logIndexes() (last, lastTerm, snapshot uint64) {
	stats := s.raft.Stats()
	number := func(key string) uint64 {
		n, _ := strconv.ParseUint(stats[key], 10, 64) // raft has formatted a uint64
		return n
	}
	return number("last_log_index"), number("last_log_term"), number("last_snapshot_index")
}

// vetConfiguration finds out whether raft can read a configuration: it panics otherwise.
//
// Upstream: DecodeConfiguration in configuration.go. It may go when that returns an error.
func vetConfiguration(b []byte) error {
	err := contained(func() error { raft.DecodeConfiguration(b); return nil })
	if err != nil {
		return fmt.Errorf("the Raft configuration cannot be read: %w", err)
	}
	return nil
}

// persistent is the transport as raft has it: entries for a server that is away are sent again
// until it is back. Told of the failures, raft would pause for up to ten seconds, and sleep on when
// the server answers heartbeats again: so long a node that has returned would have no map.
//
// Upstream: https://github.com/hashicorp/raft/pull/494 has bounded the pause for heartbeats alone;
// findings/raft-follower-returns.sh shows it. It may go when an answered heartbeat ends the pause.
type persistent struct {
	*transport
	// away reports whether this node leads a term, and has not heard one of its servers for a while.
	away func(id raft.ServerID, term uint64) bool
}

// resendWithin bounds the pause between two such tries.
const resendWithin = 500 * time.Millisecond

func (p persistent) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	for failures := 1; ; failures++ {
		err := p.transport.AppendEntries(id, addr, args, resp)
		if err == nil || heartbeat(raft.RPC{Command: args}) || !p.away(id, args.Term) {
			return err
		}
		if !wakeup.Sleep(p.ctx, wakeup.Backoff(failures, resendWithin/32, resendWithin)) {
			return err
		}
	}
}

// away is of persistent. Who has answered lately may be offered the leadership, which must fail at once.
func (s *Store) away(id raft.ServerID, term uint64) bool {
	if led, ok := s.Leading(); !ok || led != term {
		return false
	}
	p, _ := s.trans.peers.get(id)
	return !p.answers() && slices.ContainsFunc(s.servers(), func(server raft.Server) bool { return server.ID == id })
}
