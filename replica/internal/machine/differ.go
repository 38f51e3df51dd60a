package machine

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Differences
//
// Suppose that node-2 has a new build, which doubles the deposit in command 900. Within a second, the primary logs a
// hash of each recent result. Node-2 finds that its own hash for 900 is another, and records that in its manifest. A
// replay compares too, so even a single replica notices if a new build changes what was acknowledged.
//
// The record travels with every copy of the state, and health shows it until a repair (repair.go). The machine keeps
// serving, because only an operator knows which state is right. checksum.go finds the differences that no result shows.

const (
	// The primary logs its hashes every resultsInterval, or as soon as it has resultsPerElement of them.
	resultsInterval   = time.Second
	resultsPerElement = 1 << 14
	// maxResultHashes limits the memory of a replica whose primary logs none, and the size of an element.
	maxResultHashes = 1 << 16
	resultHashBytes = 4
)

// comparer holds a replica's side of the comparisons with the others.
type comparer struct {
	replica *replica
	// isCompared means that this process need not start a comparison; see compareNewBuild.
	isCompared atomic.Bool

	// replica.mu guards the rest.
	hashes resultHashes
	// build is Config.Build, or 0 until that is known. failures counts the failed comparisons of a new replica.
	build    uint64
	failures int
	// heldLog, unless it is nil, is the command after which a comparison needs the log.
	heldLog *uint64
	// wantedCheckpoint is a command for whose checkpoint a repair waits, or 0.
	wantedCheckpoint uint64
	// pending counts the unfinished comparisons with the checksum of the last stop.
	pending int
}

// isSuspect reports whether a save might replace a good state by a wrong one.
func (c *comparer) isSuspect() bool {
	c.replica.mu.Lock()
	defer c.replica.mu.Unlock()
	return c.pending > 0 || c.holdsBackLocked() || c.replica.state.Checks.Differs()
}

// resultHash stands for the result of the command with an index.
type resultHash struct {
	index uint64
	hash  uint32
}

// resultHashes has the results of an instance that no element of the log has covered yet, oldest first.
type resultHashes []resultHash

func (h *resultHashes) add(index uint64, hash uint32) {
	if len(*h) == maxResultHashes {
		*h = slices.Delete(*h, 0, resultsPerElement)
	}
	*h = append(*h, resultHash{index: index, hash: hash})
}

// appendTo encodes each result as its distance from the previous index, and its hash.
func (h resultHashes) appendTo(b []byte) []byte {
	previous := uint64(0)
	for _, result := range h {
		b = binary.BigEndian.AppendUint32(binary.AppendUvarint(b, result.index-previous), result.hash)
		previous = result.index
	}
	return b
}

// settle forgets the results up to the last encoded one. It returns the first command after an index whose hashes
// differ, or 0.
func (h *resultHashes) settle(encoded []byte, after uint64) (differing uint64) {
	own, index := *h, uint64(0)
	for {
		distance, n := binary.Uvarint(encoded)
		if n <= 0 || len(encoded) < n+resultHashBytes {
			*h = append((*h)[:0], own...)
			return differing
		}
		index += distance
		hash := binary.BigEndian.Uint32(encoded[n:])
		encoded = encoded[n+resultHashBytes:]
		for ; len(own) > 0 && own[0].index <= index; own = own[1:] {
			if own[0].index == index && own[0].hash != hash && index > after && differing == 0 {
				differing = index
			}
		}
	}
}

// logResultsLocked appends the primary's hashes if they are due. One that differs would only accuse the others.
func (l *leader) logResultsLocked(shard router.Shard) {
	r := l.replica
	role, since := l.role, time.Since(l.role.resultsLoggedAt)
	isDue := since >= resultsInterval || (len(r.comparer.hashes) >= resultsPerElement && since >= monitorInterval)
	if !isDue || len(r.comparer.hashes) == 0 || r.state.Checks.Differs() || r.instance == nil || r.step.hangs() {
		return
	}
	role.resultsLoggedAt = time.Now()
	data := r.comparer.hashes.appendTo(wire.AppendBytes(nil, r.manager.host.ID()))
	r.manager.spawn(func() {
		// The hashes stay until the applier finds them in the log, so a later round makes up for a failure.
		change := protocol.LogChange{Kind: protocol.LogResults, Data: data}
		_, _ = r.manager.changeLog(r.ctx, r.machine.record, shard, role.epoch, change)
	})
}

// compareResults handles an element of the kind protocol.LogResults.
func (a *applier) compareResults(element *format.Command) error {
	d, manifest := wire.NewDecoder(element.Value), a.dir.Manifest()
	node := d.Bytes()
	a.mu.Lock()
	command := a.comparer.hashes.settle(d.Rest(), manifest.Checks.RepairedAt)
	a.mu.Unlock()
	// Results from before a skip may include the effect of the skipped command.
	if command == 0 || element.Index < manifest.Skip || manifest.Checks.ResultDiffers != "" {
		return nil
	}
	return a.amendChecks(func(checks *statedir.Checks) {
		checks.ResultDiffers = fmt.Sprintf("its result of command %d is not the one that %s had as the primary",
			command, node)
	})
}

// amendChecks durably changes what is known about the current state, if there is one.
func (a *applier) amendChecks(change func(*statedir.Checks)) error {
	if !a.hasState() {
		return nil
	}
	before := a.dir.Manifest().Checks
	checks := before
	if change(&checks); checks == before {
		return nil
	}
	if checks.Differs() && !before.Differs() {
		a.manager.logger.Error("a state machine differs", a.logAttrs("error", checks.Difference())...)
		if !a.machine.Syncs && a.dir.Manifest().Index != 0 {
			if err := a.setAside("it is the last save before a difference: " + checks.Difference()); err != nil {
				return err
			}
		}
	}
	return a.amendHeader(func(header *statedir.Header) { header.Checks = checks })
}

// recordChecks is amendChecks for any goroutine but the applier.
func (c *comparer) recordChecks(change func(*statedir.Checks)) (err error) {
	busy := c.replica.runErrand(c.replica.ctx, func(a *applier) error {
		err = a.amendChecks(change)
		return nil
	})
	return cmp.Or(busy, err)
}
