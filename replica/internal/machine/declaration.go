package machine

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
)

// The defaults of a Declaration. They also apply to a machine that the program does not declare.
const (
	DefaultApplyTimeout = 5 * time.Second
	DefaultRetainBytes  = 64 << 20
)

var undeclared = Declaration{ApplyTimeout: DefaultApplyTimeout, RetainBytes: DefaultRetainBytes}

// ErrUndecodable means that this build would misread a command. Repeating Instance.Apply cannot help.
var ErrUndecodable = errors.New("this build cannot decode the command")

// Declaration describes one of the application's state machines. Its functions may panic or block.
type Declaration struct {
	// Open opens the state in a directory, which is empty for a new machine.
	Open func(dir string) (Instance, error)
	// Check returns an error if this build would misread a command. It may be called concurrently.
	Check func(command []byte) error
	// Syncs, Migrates, Prunes and Checksums say which of the optional methods of Instance the machine has.
	Syncs, Migrates, Prunes, Checksums bool
	// ConcurrentReads lets reads continue during Batch, Sync and Snapshot.
	ConcurrentReads bool
	// ApplyTimeout and RetainBytes are positive. Package statemachine describes them.
	ApplyTimeout time.Duration
	RetainBytes  int64
	// Version is the highest version that the build supports.
	Version int
	// ChecksumVersion is positive. Only checksums of the same version can be compared.
	ChecksumVersion int
}

// Instance is an open state machine, on encoded values. Package statemachine describes the methods.
type Instance interface {
	Applied() (uint64, error)
	// Apply must not keep the slices of the command.
	Apply(format.Command) (Result, error)
	Batch(apply func() error) error
	Migrate(version int) error
	Snapshot() (save func(dir string) error)
	Close() error

	Sync() error
	Prune(keep func(key string) bool) error
	Checksum() (uint64, error)
}

// Result is what a command has returned.
type Result struct {
	Value []byte
	// Hash is the same for equal values, also in another build.
	Hash uint32
	// Problem, unless it is empty, says why the value could not be encoded.
	Problem string
}

// machine is a state machine of the catalog, between two drops or restores. It is immutable.
type machine struct {
	// Declaration has only its limits if the program lacks the machine.
	Declaration
	record *topology.Table
	// storage is the name of the log in the engine, and droppedAt the Raft index of the last drop of that name.
	storage   string
	droppedAt uint64
	// roots is the number of partitions whose first state does not come from a split.
	roots int
	// path is the directory that holds those of the replicas.
	path string
}

func (m *machine) isDeclared() bool { return m.Open != nil }

// isFor reports whether a record of the catalog describes this machine.
func (m *machine) isFor(record *topology.Table) bool {
	return m.record.Created == record.Created && m.storage == record.StorageName()
}

// slowStepTimeout limits a call whose time depends on the size of the state, such as open.
func (m *machine) slowStepTimeout() time.Duration { return slowStepFactor * m.ApplyTimeout }

// checkpointBytes is the least amount of commands after which a replica makes its state durable.
func (m *machine) checkpointBytes() int64 { return min(1<<20, m.RetainBytes/4) }

// handoffPrefix and the index of a partition name the directory in which a split leaves that partition's first state.
const handoffPrefix = "split-"

func (m *machine) replicaPath(partition int) string {
	return filepath.Join(m.path, fmt.Sprint(partition))
}

func (m *machine) handoffPath(partition int) string {
	return filepath.Join(m.path, fmt.Sprint(handoffPrefix, partition))
}

// dirName returns the name of a machine's directory, such as "ledger-5b1f03c2a9e47d60". The first part is for people.
func dirName(record *topology.Table) string {
	const maxLabelBytes = 40
	label := strings.Map(func(r rune) rune {
		if ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') {
			return r
		}
		return '_'
	}, strings.ToLower(record.Name))
	return label[:min(len(label), maxLabelBytes)] + dirSuffix(record.StorageName())
}

// dirSuffix returns the end of the directory name of the machine with a name in storage.
func dirSuffix(storage string) string { return fmt.Sprintf("-%016x", xxhash.Sum64String(storage)) }
