// This file declares the names that the snippets of docs/own-protocol.md use without introducing them.
package snippets

import (
	"context"
	"errors"
	"log"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck                *clusterkit.ClusterKit
	key, value        string
	copyPartitionData func(partitionID string, from *clusterkit.Node)
	local             interface {
		CopyFrom(ctx context.Context, primary clusterkit.Node, partition int, version uint64) error
		Delete(partition int) error
		Put(token clusterkit.FencingToken, key, value string) (change []byte, err error)
		RememberFailed(key string)
		Send(ctx context.Context, follower clusterkit.Node, token clusterkit.FencingToken, change []byte) error
	}
)
