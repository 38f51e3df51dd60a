// This file declares the names that the snippets of docs/own-storage.md use without introducing them.
package snippets

import (
	"context"
	"errors"
	"io"
	"log"
	"strconv"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/store"
)

var (
	ck                *clusterkit.ClusterKit
	key, value        string
	partition         *clusterkit.Partition
	copyPartitionData func(partitionID string, from *clusterkit.Node)
	storeLocally      func(key, value string)
	httpPost          func(to *clusterkit.Node, key, value string) error
	replicated        *store.Store
	backend           interface {
		store.Backend
		Count(ctx context.Context, partition int, key string) (int, error)
	}
	local interface {
		CopyFrom(ctx context.Context, primary clusterkit.Node, partition int, version uint64) error
		Delete(partition int) error
		Put(token clusterkit.FencingToken, key, value string) (change []byte, err error)
		Send(ctx context.Context, replica clusterkit.Node, token clusterkit.FencingToken, change []byte) error
	}
)

type KV struct{}

func NewKV(*clusterkit.ClusterKit) *KV                        { return nil }
func (*KV) Set(context.Context, string, string) error         { return nil }
func (*KV) Get(context.Context, string) (string, bool, error) { return "", false, nil }
func (*KV) Delete(context.Context, string) error              { return nil }
