package join

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

// rivalSurveyInterval is the pause between two searches for a rival cluster.
const rivalSurveyInterval = time.Second

// WatchForRival returns ErrRefused if the other nodes have formed another cluster while this node still waits for the
// first member of its own (see membership.CheckFirstMember). Recalls cannot reveal that cluster, because it never
// knew this node. WatchForRival returns nil once store lists a member, or when ctx is canceled.
//
// The responses may be unauthenticated, so they stop only a node that has never served, and they leave no marker in
// DataDir. The node must have BootstrapExpect and JoinAddr, and must not call FindCluster again.
func (j *Joiner) WatchForRival(ctx context.Context, store *raftstore.Store) error {
	clusterID := j.identity.ClusterID()
	knownAddrs := slices.Collect(maps.Keys(j.discovery.lastResponse))
	hasMembers := func() bool { return len(store.Topology().Nodes) > 0 }
	for wakeup.Sleep(ctx, rivalSurveyInterval) && !hasMembers() {
		_, isWinner := store.Leading()
		if !isWinner && !j.foundCluster {
			continue // A restarted member sees no members until it has applied its log.
		}
		isRival := func(r joinResponse) bool { return j.isJoinable(r) && mustYield(clusterID, isWinner, r.info) }
		responses := j.queryAll(ctx, append(j.expandAddrs(ctx, j.config.JoinAddrs), knownAddrs...), isRival)
		i := slices.IndexFunc(responses, isRival)
		if i < 0 || hasMembers() {
			continue
		}
		fix := "restart this node"
		if isWinner {
			fix = fmt.Sprintf("move aside DataDir %s, whose cluster has never served, and %s", j.config.DataDir, fix)
		}
		return fmt.Errorf("%w: this node waits to become a member of cluster %s, but the node at %s belongs to "+
			"cluster %.64q: to join that cluster, %s",
			ErrRefused, clusterID, responses[i].from, responses[i].info.ClusterID, fix)
	}
	return nil
}

// mustYield reports whether a node that waits in the given cluster must give it up for the cluster of a responder.
// If neither cluster has members, only one winner yields, so that the remaining nodes can complete the other cluster.
func mustYield(clusterID string, isWinner bool, responder ckhttp.JoinInfo) bool {
	if responder.ClusterID == clusterID {
		return false
	}
	listsMembers := len(responder.GossipAddrs) > 1 // The first address is the responder's own.
	return listsMembers || (isWinner && responder.ClusterID < clusterID)
}
