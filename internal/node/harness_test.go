package node

import (
	"github.com/skshohagmiah/clusterkit/internal/config"
)

// newNode makes a node of options, as clusterkit.NewClusterKit does.
func newNode(o config.Options) (*Node, error) {
	c, err := config.New(o)
	if err != nil {
		return nil, err
	}
	return New(c), nil
}

// optionsOf returns the options to start a node again with, at the address that it had.
func optionsOf(c *Node) config.Options {
	o := c.config.Options
	o.HTTPAddr = c.httpAddr
	return o
}
