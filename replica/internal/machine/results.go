package machine

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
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
	// maxResultHashes limits the memory of a replica whose primary logs none, and the size of an element.
	maxResultHashes = 1 << 16
	resultHashBytes = 4
)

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
	if command == 0 || element.Index < manifest.Skip {
		return nil
	}
	if a.hasPassedAlone && !a.hasCaughtUp { // The saved checksum is from before this command.
		return a.proceedUncompared()
	}
	return a.amendChecks(func(checks *statedir.Checks) {
		if a.machine.Checksums {
			checks.DoubtedAt = command
		} else if !checks.Differs() {
			checks.NeedsRepair = fmt.Sprintf("its result of command %d is not the one that %s had as the primary",
				command, node)
		}
	})
}
