// This file declares the names that the snippets of docs/own-storage.md use without introducing them.
package snippets

import (
	"context"
	"io"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/store"
)

var (
	ck         *clusterkit.ClusterKit
	replicated *store.Store
	backend    store.Backend
)

type KV struct{}

func NewKV(*clusterkit.ClusterKit) *KV                        { return nil }
func (*KV) Set(context.Context, string, string) error         { return nil }
func (*KV) Get(context.Context, string) (string, bool, error) { return "", false, nil }
func (*KV) Delete(context.Context, string) error              { return nil }
