package store

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit"
)

// Read calls read, which reads the key from the backend, while this node is the key's primary. If Read returns nil,
// read has seen every write that was acknowledged before. Read may call it more than once, so use the result only
// afterwards. The errors are that of read, those of ClusterKit.Read, and ErrUnavailable during a restore.
func (s *Store) Read(ctx context.Context, key string, read func(partition int) error) error {
	if read == nil {
		return fmt.Errorf("%w: Read needs a function", clusterkit.ErrInvalid)
	}
	return s.node.Read(ctx, key, func(p *clusterkit.Partition) error {
		if err := s.checkNotRestoring(); err != nil {
			return err
		}
		return read(p.Index)
	})
}
