package node

import (
	"github.com/skshohagmiah/clusterkit/internal/config"
)

// newNode creates a node from options, as clusterkit.NewClusterKit does.
func newNode(o config.Options) (*Node, error) {
	c, err := config.New(o)
	if err != nil {
		return nil, err
	}
	return New(c), nil
}
