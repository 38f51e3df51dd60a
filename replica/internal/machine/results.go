package machine

import (
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Results
//
// Suppose that node-2 has a new build, which doubles the deposit in command 900. Within a second, the primary logs a
// hash of each recent result, and node-2 finds that its own hash for 900 is another. That proves nothing yet, because a
// build may only have added a text to its results. Node-2 therefore starts a comparison of the states (comparer.go).
//
// A machine without Checksum has nothing else to go by. Health reports its difference until a repair (repair.go).

const (
	// The primary logs its hashes every resultsInterval, or as soon as it has resultsPerElement of them.
	resultsInterval   = time.Second
	resultsPerElement = 1 << 14
)

// logResultsLocked appends the primary's hashes if they are due. One that differs would only accuse the others.
func (l *leader) logResultsLocked(shard router.Shard) {
	r := l.replica
	role, since := l.role, time.Since(l.role.resultsLoggedAt)
	isDue := since >= resultsInterval || (len(r.comparer.hashes) >= resultsPerElement && since >= monitorInterval)
	if !isDue || len(r.comparer.hashes) == 0 || r.state.Checks.Differs() || r.instance == nil || r.step.hangs() {
		return
	}
	role.resultsLoggedAt = time.Now()
	data := r.comparer.hashes.AppendTo(wire.AppendBytes(nil, r.manager.host.ID()))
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
	command := a.comparer.hashes.Settle(d.Rest(), manifest.Checks.RepairedAt)
	a.mu.Unlock()
	// Results from before a skip may include the effect of the skipped command.
	if command == 0 || element.Index < manifest.Skip {
		return nil
	}
	if a.hasPassedAlone && !a.hasCaughtUp { // The saved checksum is from before this command.
		return a.proceedUncompared(verdict.Uncompared)
	}
	return a.amendChecks(func(checks *verdict.Checks) {
		// The only replica cannot compare its state. If its binary has not changed either, Apply is not deterministic.
		isAlone := len(a.partitionIn(a.manager.host.Topology()).Replicas) == 1 && checks.Standing == verdict.Trusted
		if a.machine.Checksums && !isAlone {
			checks.DoubtedAt = command
		} else if !checks.Differs() {
			checks.NeedsRepair = fmt.Sprintf("its result of command %d is not the one that %s had as the primary",
				command, node)
		}
	})
}
