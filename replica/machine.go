package replica

import (
	"io"
	"iter"
	"time"
)

// Machine is the state of one partition in a storage engine of your own: what the
// commands of a Log make of it. Its methods are called one at a time, but for the function
// that Snapshot returns and for Restore until it calls install.
type Machine interface {
	// Apply carries commands out, in their order, and sets their Answers. It is the same
	// on every replica: it looks at the commands and the state alone. A command that
	// makes no sense is answered so; an error ends the node, and others take over: see
	// ErrFatal. There may be none.
	//
	// It may take its time, and holds up this partition alone. Writers go at the pace of the
	// slowest in-sync replica, and one that keeps them waiting for a second leaves the set.
	// Machines of different partitions apply concurrently.
	Apply(*Batch) error
	// Read answers a query, on the partition's primary, and changes nothing. Requests for
	// other partitions wait for it: it must return at once.
	Read(query []byte) (answer []byte, err error)
	// Snapshot returns a function that writes the state as it is now, while Apply goes on.
	// It is called once. Snapshots are taken on replicas that do not lead, unless none of them
	// can: only then does a Snapshot that takes its time keep callers waiting.
	Snapshot() func(io.Writer) error
	// Restore reads a state that was written, and then calls install, once, with a function
	// that puts it in the place of this machine's in one step. It returns the error of
	// install, or another one, if nothing has changed.
	Restore(from io.Reader, install func(swap func() error) error) error
}

// Durable is a Machine with a disk of its own. After a restart it is brought the commands
// that it lacks. Without it the Log keeps snapshots of the machine on disk.
type Durable interface {
	Machine
	// Notes returns those of every Batch: with a name comes its last value. They belong to
	// the state: Snapshot writes them, Restore replaces them.
	Notes() iter.Seq2[string, []byte]
	// Sync returns when what was applied before is on disk, while Apply goes on. A crash may
	// take back what comes later, the last batch first. What Restore has put in place is
	// on disk at once.
	Sync() error
	// Drop removes the state: the partition has left this node. The machine is not used
	// any more; if the partition comes back, another one is opened.
	Drop() error
}

// Splitter is a Machine whose partition can become two: see LogOptions.Splits. Both begin as
// equals, and each forgets the other's keys before anybody changes one.
type Splitter interface {
	Machine
	// Clone has another machine of the log, which is empty, become equal to this one: a Durable
	// one on disk, with its notes, which a crash must not leave without the rest. The partition's
	// writes wait for it on all replicas: one that takes a second longer than others has to copy
	// from them.
	Clone(into Machine) error
	// Keep removes what belongs to other keys than those that mine says so of: keys are what
	// Log.Do was given, or what LogOptions.Keys yields.
	Keep(mine func(key string) bool) error
}

// Batch is some commands that follow each other.
type Batch struct {
	Commands []Command
	notes    func(yield func(string, []byte) bool)
}

// NewBatch returns a batch without commands, for tests of machines: see package replicatest.
func NewBatch(notes iter.Seq2[string, []byte]) *Batch { return &Batch{notes: notes} }

// Command is one that Log.Do was given.
type Command struct {
	// Seq is higher than that of any earlier command of the partition: an ID, or a
	// fencing token.
	Seq uint64
	// Clock is the time of the partition. It runs only while somebody leads that, and
	// never jumps.
	Clock time.Duration
	// Body is a copy, which is there until Apply returns.
	Body []byte
	// Answer is what Do returns. It is copied when Apply has returned.
	Answer []byte
}

// Notes are what the Log has to know after a restart. A Durable machine stores them in one
// step with what the commands change; a nil value removes the note of that name. Call it
// when all Answers are set.
func (b *Batch) Notes() iter.Seq2[string, []byte] { return b.notes }
