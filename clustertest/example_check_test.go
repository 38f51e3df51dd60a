package clustertest_test

import (
	"context"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// users is the store under test. It uses a table to be short, where yours would register hooks.
type users struct{ table *replica.Table[string] }

func openUsers(node *clusterkit.ClusterKit) users {
	return users{replica.New[string](node, "users", replica.Options{})}
}

func (u users) Set(ctx context.Context, key, value string) error { return u.table.Set(ctx, key, value) }

func (u users) Delete(ctx context.Context, key string) error { return u.table.Delete(ctx, key) }

func (u users) Get(ctx context.Context, key string) (string, bool, error) {
	value, err := u.table.Get(ctx, key)
	if errors.Is(err, replica.ErrNotFound) {
		return "", false, nil
	}
	return value, true, err
}

// testUsers would be named TestUsers in your package.
func testUsers(t *testing.T) {
	clustertest.CheckStore(t, clustertest.Store[users]{
		Setup: openUsers, Write: users.Set, Read: users.Get, Delete: users.Delete,
	})
}

func ExampleCheckStore() {
	_ = testUsers // "go test" calls a test function with its *testing.T.
}
