package check

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	claimInterval = 40 * time.Millisecond
	maxViolations = 20
)

// Claim is a process's statement that it was primary at some time between Sent and Received.
type Claim struct {
	// Process identifies one run of one node.
	Process        string
	Sent, Received time.Time
	// Primaries maps partitions to epochs.
	Primaries map[string]uint64
}

// Ledger verifies that a partition never has two primaries, and that a topology version is the
// same on all nodes. It is safe for concurrent use.
type Ledger struct {
	mu          sync.Mutex
	firstClaims map[string]map[uint64]Claim // by partition and epoch
	assigned    map[term]string             // the primary according to the topologies
	digests     map[uint64][sha256.Size]byte
	epochs      map[string]uint64 // the highest of each partition
	firstEpoch  uint64            // the lowest of all partitions, or 0 until one is placed
	claims      int
	violations  []string
}

type term struct {
	partition string
	epoch     uint64
}

// NewLedger returns an empty ledger for one cluster.
func NewLedger() *Ledger {
	return &Ledger{
		firstClaims: make(map[string]map[uint64]Claim),
		assigned:    make(map[term]string),
		digests:     make(map[uint64][sha256.Size]byte),
		epochs:      make(map[string]uint64),
	}
}

// AddClaim records a claim. Epochs only grow, so a claim is a violation if it was requested after
// a claim of a higher epoch had been received.
func (l *Ledger) AddClaim(claim Claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.claims++
	for partition, epoch := range claim.Primaries {
		if l.firstClaims[partition] == nil {
			l.firstClaims[partition] = make(map[uint64]Claim)
		}
		first, known := l.firstClaims[partition][epoch]
		if !known {
			l.firstClaims[partition][epoch] = claim
		} else if first.Process != claim.Process {
			l.violate("both %s and %s claimed %s at epoch %d", first.Process, claim.Process, partition, epoch)
		}
		for otherEpoch, other := range l.firstClaims[partition] {
			if otherEpoch > epoch && other.Received.Before(claim.Sent) {
				l.violate("%s claimed %s at epoch %d after %s had claimed epoch %d",
					claim.Process, partition, epoch, other.Process, otherEpoch)
			}
		}
	}
}

// AddTopology records a topology that a node has applied.
func (l *Ledger) AddTopology(node string, doc *api.Document) {
	encoded, _ := json.Marshal(doc) // a Document is always encodable
	digest := sha256.Sum256(encoded)
	l.mu.Lock()
	defer l.mu.Unlock()
	// A node that has just restarted serves its stored topology with every status unknown.
	nodes := doc.Cluster.Nodes
	if len(nodes) == 0 || nodes[0].Status != topology.NodeUnknown.String() {
		if earlier, known := l.digests[doc.Cluster.Version]; known && earlier != digest {
			l.violate("topology version %d differs on %s", doc.Cluster.Version, node)
		}
		l.digests[doc.Cluster.Version] = digest
	}
	for id, p := range doc.Cluster.PartitionMap.Partitions {
		if p.Epoch > 0 {
			l.epochs[id] = max(l.epochs[id], p.Epoch)
			l.firstEpoch = min(cmp.Or(l.firstEpoch, p.Epoch), p.Epoch)
		}
		if p.PrimaryNode == "" {
			continue
		}
		if earlier, known := l.assigned[term{id, p.Epoch}]; known && earlier != p.PrimaryNode {
			l.violate("%s at epoch %d has primary %s, but %s on %s", id, p.Epoch, earlier, p.PrimaryNode, node)
		}
		l.assigned[term{id, p.Epoch}] = p.PrimaryNode
	}
}

func (l *Ledger) violate(format string, args ...any) {
	violation := fmt.Sprintf(format, args...)
	if len(l.violations) < maxViolations && !slices.Contains(l.violations, violation) {
		l.violations = append(l.violations, violation)
	}
}

// Counts returns the number of claims, and the sum of the highest epochs of all partitions. A cluster starts its
// epochs at the clock, so the lowest one that the ledger has seen counts as 1.
func (l *Ledger) Counts() (claims int, epochs uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, epoch := range l.epochs {
		epochs += epoch - l.firstEpoch + 1
	}
	return l.claims, epochs
}

// Err returns the first 20 violations, one per line, or nil.
func (l *Ledger) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.violations) == 0 {
		return nil
	}
	return errors.New(strings.Join(l.violations, "\n"))
}

// Observe feeds the ledger from all nodes, including those added later, until ctx ends.
// It calls ask for the claims of a node.
func (l *Ledger) Observe(ctx context.Context, c *cluster.Cluster, ask OwnershipFunc) {
	var observers sync.WaitGroup
	defer observers.Wait()
	for observed := 0; ctx.Err() == nil; _ = cluster.Sleep(ctx, claimInterval) {
		for _, n := range c.Nodes()[observed:] {
			observed++
			observers.Go(func() { l.observeNode(ctx, n, ask) })
		}
	}
}

func (l *Ledger) observeNode(ctx context.Context, n *cluster.Node, ask OwnershipFunc) {
	var version uint64
	for cluster.Sleep(ctx, claimInterval) == nil {
		pid := n.PID()
		if pid == 0 {
			continue
		}
		sent := time.Now()
		ownership, err := ask(ctx, n)
		if err != nil || n.PID() != pid {
			continue // the response cannot be attributed to one process
		}
		process := fmt.Sprintf("%s (process %d)", n.ID, pid)
		l.AddClaim(Claim{Process: process, Sent: sent, Received: time.Now(), Primaries: ownership.Primaries})
		var doc api.Document
		if ownership.Version != version && n.Get(ctx, "/cluster", &doc) == nil {
			l.AddTopology(n.ID, &doc)
			version = doc.Cluster.Version
		}
	}
}

// Ownership is the response of /kv/primaries: a topology version, and epochs by partition.
type Ownership struct {
	Version   uint64
	Primaries map[string]uint64
}

// OwnershipFunc is [GetOwnership], or a mutant of it. It must be safe for concurrent use.
type OwnershipFunc func(context.Context, *cluster.Node) (Ownership, error)

// GetOwnership asks a node for the partitions of which it is primary, with a timeout of 1 s.
// The node must serve /kv/primaries, as examples/tableserver does.
func GetOwnership(ctx context.Context, n *cluster.Node) (Ownership, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var ownership Ownership
	err := n.Do(ctx, http.MethodGet, cluster.KV, "/kv/primaries", nil, &ownership)
	return ownership, err
}
