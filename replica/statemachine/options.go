package statemachine

import (
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// The limits of WithRetainBytes and WithVersion.
const (
	minRetainBytes = 1 << 10
	maxVersion     = 10_000
)

// Option changes a machine of New or Dial. The zero value changes nothing.
type Option struct{ apply func(*options) }

type options struct {
	codec                 replica.Codec
	timeout, applyTimeout time.Duration
	retainBytes           int64
	withoutChecksum       bool
	concurrentReads       bool
	version               int
	checksumVersion       int
}

func collectOptions(list []Option) (options, error) {
	o := options{applyTimeout: machine.DefaultApplyTimeout, retainBytes: machine.DefaultRetainBytes, version: 1}
	o.checksumVersion = 1
	for _, option := range list {
		if option.apply != nil {
			option.apply(&o)
		}
	}
	switch {
	case o.timeout < 0:
		return o, fmt.Errorf("%w: the timeout is %v: use a positive one, or 0 for 10 s", replica.ErrInvalid, o.timeout)
	case o.applyTimeout < time.Second || o.applyTimeout > 24*time.Hour:
		return o, fmt.Errorf("%w: the apply timeout is %v: use 1 s to 24 h", replica.ErrInvalid, o.applyTimeout)
	case o.version < 1 || o.version > maxVersion:
		return o, fmt.Errorf("%w: the version is %d: use 1 to %d", replica.ErrInvalid, o.version, maxVersion)
	case o.checksumVersion < 1:
		return o, fmt.Errorf("%w: the checksum version is %d: use 1 or more", replica.ErrInvalid, o.checksumVersion)
	case o.retainBytes < minRetainBytes || o.retainBytes > 1<<50:
		return o, fmt.Errorf("%w: the retained log has %d bytes: use 1 KiB to 1 PiB", replica.ErrInvalid, o.retainBytes)
	}
	return o, nil
}

// WithCodec sets the encoding of commands, which must be the same in all programs. The default is that of a table:
// bytes and strings as they are, protobuf for its messages, and CBOR for the rest. Results always use the default.
//
// The built-in codecs refuse a command that sets a field which this build lacks. Your own has to do that itself.
func WithCodec(codec replica.Codec) Option { return Option{func(o *options) { o.codec = codec }} }

// WithVersion declares the highest version of the machine that this build supports, from 1 to 10,000. The default is 1.
// Add one whenever the state gets a new form, or a command a new effect. Dial ignores it.
//
// The build must still open the states of earlier versions, and follow Command.Version, because the cluster keeps its
// version until [Set.Upgrade]. A new machine starts at the version of the first node that declares it.
//
// For a new kind of command, add a pointer field. An old build stops at a field that it does not know, whereas it could
// misread a new value of an enum.
func WithVersion(n int) Option { return Option{func(o *options) { o.version = n }} }

// WithChecksumVersion declares the version of the machine's Checksum method, from 1 on. The default is 1. Dial ignores
// it. Raise it when a build returns another checksum for the same state on purpose, or its rollout halts.
//
// ClusterKit compares only checksums of the same version, so nothing checks that build: give it no other change. Each
// node keeps its old states, and health has the warning machine_set_aside until you delete them.
//
// If that build turns out to be faulty, roll it back. A fix would be compared with its faulty replicas, and so would
// differ. Nothing checks the build after it if you have only one replica, or restart all together. You rarely need a
// version if Checksum skips a new field while that is empty.
func WithChecksumVersion(n int) Option { return Option{func(o *options) { o.checksumVersion = n }} }

// WithTimeout limits a call whose context has no deadline. It does not limit the function of Read. The default is 10 s.
func WithTimeout(d time.Duration) Option { return Option{func(o *options) { o.timeout = d }} }

// WithApplyTimeout sets how long one command may take, from 1 s to 24 h. The default is 5 s. Dial ignores it.
//
// After that time the replica counts as hanging, and another one takes over. It returns to service if the call ends.
// The limit also applies to Sync, and to Snapshot without its save function. It does not apply to reads.
// Opening and Prune may take 60 times as long. A save function that takes longer counts as failing.
// A replica that waits that long for a snapshot asks another source, with twice the timeout.
func WithApplyTimeout(d time.Duration) Option { return Option{func(o *options) { o.applyTimeout = d }} }

// WithRetainBytes sets how much of each partition's log is kept for a replica that is down or behind, from 1 KiB on.
// The default is 64 MiB, and the size of the partition's directory applies if that is larger. A replica that has missed
// more copies a snapshot. Below 4 MiB, the option also makes syncs and snapshots more frequent. Dial ignores it.
func WithRetainBytes(bytes int64) Option { return Option{func(o *options) { o.retainBytes = bytes }} }

// WithConcurrentReads lets reads run at the same time as Apply, Batch, Sync and Snapshot, so that a long report delays
// no command. By default, those methods wait for reads. Prune, Migrate and Close always do. Dial ignores the option.
//
// Use it for a database that isolates its readers. A read must see every command whose Apply and Batch have returned,
// and no part of an unfinished one, for example through a transaction of its own. It is then still linearizable.
func WithConcurrentReads() Option { return Option{func(o *options) { o.concurrentReads = true }} }

// WithoutChecksum lets New accept a machine that is not a [Checksummer]. ClusterKit then never compares its states, and
// does not call a Checksum method that it has. Dial ignores the option.
//
// Use it only for data that you can rebuild. A build that drops a field when it opens the state then becomes ready on
// every node, and a rollback does not bring the field back. Health reports only replicas whose results differ.
func WithoutChecksum() Option { return Option{func(o *options) { o.withoutChecksum = true }} }

// ProposeOption changes one call of Propose. The zero value changes nothing.
type ProposeOption struct{ apply func(*rawtable.WriteOptions) }

// WithFreesSpace states that a command deletes data. The primary then accepts it on a full disk, where other commands
// fail with replica.ErrFull. ClusterKit cannot check the statement: a command that adds data can use up the last free
// space, and stop the machine. The engine must also shrink its files, which SQLite does only with auto_vacuum.
func WithFreesSpace() ProposeOption {
	return ProposeOption{func(o *rawtable.WriteOptions) { o.FreesSpace = true }}
}

// WithIdempotencyKey makes a command take effect once, however often the application proposes it within 10 minutes. Use
// it to repeat a call after replica.ErrUnknown. The idempotency key has 1 to 256 bytes, and belongs to the command's
// key. Such a call needs a second write, which stores its result.
//
// A repetition returns the first result. It fails with replica.ErrKeyReused if its command is another one, and with
// replica.ErrAlreadyApplied if the result is gone. That happens to a result above 4 KiB, and to one that was not stored
// because the first call has failed, once the replicas have restarted or have applied thousands of other commands.
// The prefix "\x00result of " is reserved, and returns replica.ErrInvalid.
func WithIdempotencyKey(key string) ProposeOption {
	return ProposeOption{func(o *rawtable.WriteOptions) { o.SetIdempotencyKey(key) }}
}
