package node

import (
	"errors"

	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/node/join"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
)

// Sentinel errors. Package clusterkit exports them and documents how to handle each one.
var (
	ErrNotReady  = ownership.ErrNotReady
	ErrStarted   = tablehost.ErrStarted
	ErrStopped   = ownership.ErrStopped
	ErrRefused   = join.ErrRefused
	ErrCompacted = errors.New("clusterkit: the version has been compacted: watch from a Snapshot")
	ErrLeft      = errors.New("clusterkit: the node has left the cluster")

	ErrShutdownIncomplete = errors.New("clusterkit: the shutdown was cut short")
)
