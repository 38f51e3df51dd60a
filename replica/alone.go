package replica

import (
	"iter"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/host"
)

// LogOptions are those of a Log, the same on every node. The zero value loses nothing.
type LogOptions struct {
	// Lag has a command answered when the primary of its key alone has it: on its disk, or
	// in its memory on a Volatile node. The others follow at once. This is how many
	// commands of a partition an in-sync replica may lack: then further ones wait for it,
	// and if it stands still for a second it leaves the in-sync set.
	//
	// When a primary dies, up to so many commands of each partition that it led are lost,
	// although they were answered; in practice those of the last milliseconds. Nothing is
	// lost by a planned move, nor when the primary returns before another one leads.
	// Copies tells how many it would be now, OnLoss how many it was. A primary's Read has
	// every command that was answered, and may have some that are lost later.
	//
	// 0, the default: every in-sync replica has a command before it is answered, and
	// nothing is lost.
	Lag int
	// Gather is how long a primary collects commands, and the others their answers, so that
	// they travel together and share a write to the disk. With a Lag nobody waits for it: a
	// millisecond saves much of what a command costs, and is lost with the primary.
	//
	// 0, the default: not at all.
	Gather time.Duration
	// MinCopies has commands refused, by ErrTooFew, while fewer copies of a key's partition are
	// in-sync, the primary's included. Default: 1.
	MinCopies int
	// Splits means that every Machine is a Splitter, so that the number of partitions can be
	// doubled.
	Splits bool
	// Keys yields the keys that a command changes, where it may change others than the one that
	// Do was given. All are to be of one partition, and may be of two when partitions have been
	// doubled: then Do returns ErrApart.
	//
	// nil, the default: each command changes the key alone that it was given for.
	Keys func(command []byte) iter.Seq[string]
	// Frees reports whether a command makes the state smaller: those alone are taken when the
	// disk is full (ErrFull).
	//
	// nil, the default: none does.
	Frees func(command []byte) bool
	// OnLoss is told of losses on the node that leads the partition now: how many there
	// are at most, when another primary has died, and how many there were, if that comes
	// back. It must not block, nor call the Log.
	OnLoss func(Loss)
}

// Loss is commands of a partition that were answered and died with its primary.
type Loss = host.Loss

// Copy is how far this node's copy of a partition is, and what would be lost with it.
type Copy = host.Copy

// Copies returns this node's copies, by partition.
func (l *Log) Copies() []Copy { return l.host.Copies() }
