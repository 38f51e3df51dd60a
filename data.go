package clusterkit

import (
	"bytes"
	"context"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
)

// SetCustomData sets a key in the cluster's replicated metadata, which suits small values such as
// feature flags and schema versions. It may be called on any node. It returns when the change is
// committed and this node has applied it. The other nodes normally follow within milliseconds.
//
// A key has 1 to 256 printable bytes, and a value has at most 1 MiB. Every node holds all custom
// data in memory, so the total is limited to 4,096 keys and 32 MiB. SetCustomData copies the value.
// See Admin for the other errors.
func (c *ClusterKit) SetCustomData(ctx context.Context, key string, value []byte) error {
	return c.node.Operator.Operate(ctx, fsm.PutData{Key: key, Value: value})
}

// CompareAndSetCustomData is like SetCustomData, but succeeds only if the key has the given version.
// Read the version from Snapshot().Datum(key). A version of 0 requires that the key does not exist.
// If the version differs, the error is ErrConflict and nothing has changed.
func (c *ClusterKit) CompareAndSetCustomData(ctx context.Context, key string, version uint64, value []byte) error {
	return c.node.Operator.Operate(ctx, fsm.PutData{Key: key, Value: value, IfVersion: &version})
}

// GetCustomData returns a copy of the key's value, and whether the key exists. It reads this node's
// latest topology, which may lag behind the leader's. It does not block.
func (c *ClusterKit) GetCustomData(key string) ([]byte, bool) {
	datum := c.Snapshot().Datum(key)
	if datum == nil {
		return nil, false
	}
	return bytes.Clone(datum.Value), true
}

// DeleteCustomData deletes a key. Deleting a missing key is not an error. See Admin for the errors.
func (c *ClusterKit) DeleteCustomData(ctx context.Context, key string) error {
	return c.node.Operator.Operate(ctx, fsm.DeleteData{Key: key})
}

// ListCustomDataKeys returns the sorted keys in a new slice. It does not block.
func (c *ClusterKit) ListCustomDataKeys() []string {
	data := c.Snapshot().Data
	keys := make([]string, len(data))
	for i, datum := range data {
		keys[i] = datum.Key
	}
	return keys
}
