package replica

import (
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
)

// Limits of a table. Exceeding one is ErrTooLarge.
const (
	// MaxKeyBytes is the maximum length of a key: 4 KiB.
	MaxKeyBytes = protocol.MaxKeyBytes
	// MaxValueBytes is the maximum encoded size of a value, and of the argument or result of a Method: 1 MiB.
	MaxValueBytes = protocol.MaxValueBytes
)

// Codec converts values to and from bytes. Its methods must be safe for concurrent use.
// A table reads back every value that a custom Codec has encoded before it stores the value. Its declaration also
// passes the Codec a small struct of another type, to learn which tags name the fields. The Codec may refuse that.
type Codec interface {
	// Name identifies the encoding in 1 to 128 printable bytes. It must be the same on all nodes and clients.
	Name() string
	// Marshal encodes the value that v points to. The caller owns the result.
	Marshal(v any) ([]byte, error)
	// Unmarshal decodes data into the zero value that v points to. It must not retain data.
	Unmarshal(data []byte, v any) error
}

// The built-in codecs. internal/codec/testdata/types.golden lists what each does with common types.
var (
	// CBOR stores values as deterministic CBOR (RFC 8949). It honors cbor and json field tags.
	CBOR Codec = codec.CBOR
	// JSON stores values with encoding/json.
	JSON Codec = codec.JSON
	// Protobuf stores protobuf messages in their binary form.
	Protobuf Codec = codec.Protobuf
)

// Options configure a table. The zero value of a field selects its default. The cluster records TTL, WallClockTTL,
// PrimaryOnly and Codec from the first declaration. After that, only Admin.AlterTable changes the first
// three, and the codec is fixed. Dial uses only Codec and Timeout.
type Options struct {
	// TTL is how long a key exists after its last write, unless the write sets another TTL. Without WallClockTTL,
	// it counts only time in which the key's partition accepts writes, so an outage does not expire keys.
	// The maximum is 100 years. Default: keys do not expire.
	TTL time.Duration
	// WallClockTTL makes every TTL in the table a deadline on the wall clock, which also passes during an outage
	// and in a backup. Use it for sessions and tokens, and not for locks. The clock of the key's primary decides, so
	// a wrong clock expires keys early or late. A read of a key whose deadline has passed fails with
	// ErrTooFewReplicas while the partition cannot commit the expiry. A change of the option applies to later writes.
	WallClockTTL bool
	// Codec encodes the values. By default []byte and string are stored as they are, protobuf messages
	// use Protobuf, and all other types use CBOR.
	Codec Codec
	// Timeout limits a call whose context has no deadline, including its retries. Watches have no timeout.
	// Default: 10 s.
	Timeout time.Duration
	// PrimaryOnly acknowledges a write when the primary has logged it, without waiting for the other
	// replicas. A failover can then lose the last writes, up to about 1 MiB per partition with the default
	// NodeOptions.LogBytes. Reads and conditions see those writes, so they are not linearizable across
	// a failover. Watches see only committed writes.
	PrimaryOnly bool
	// OnPossibleLoss is called on the new primary after a failover that may have lost writes of this
	// PrimaryOnly table. The argument is the partition's index. The calls run one at a time, and the table
	// serves without waiting for them. A node that stops waits 1 s for the remaining calls, and then drops them.
	OnPossibleLoss func(partition int)
}

func (o *Options) validate() error {
	if o.TTL < 0 || o.TTL > protocol.MaxTTL {
		return fmt.Errorf("%w: Options.TTL is %v: use 0 to 100 years", ErrInvalid, o.TTL)
	}
	if o.Timeout < 0 {
		return fmt.Errorf("%w: Options.Timeout is %v: use a positive duration, or 0 for 10 s", ErrInvalid, o.Timeout)
	}
	return nil
}

// NodeOptions configure the resources that all tables of one node share. They may differ between nodes.
// The zero value of a field selects its default.
type NodeOptions struct {
	// CacheBytes is the memory for recently read data. Up to three quarters of it hold records on the Go heap, and
	// the rest holds blocks of files. A read that misses both reads the disk. Default: 64 MiB.
	CacheBytes int64
	// LogBytes is the size of the replication log on disk, from 32 MiB to 2 GiB. It applies when the log
	// is created. A larger log allows more writes in flight and slows down a restart. Default: 64 MiB.
	//
	// With a MinInSyncReplicas above 2, keep each write below LogBytes / (6 × nodes). If a node fails during a burst of
	// larger ones, writes can stay blocked until you lower the minimum.
	LogBytes int64
	// ReserveBytes is disk space that the node holds back and releases when the disk is full, so that it can
	// still store deletes and compact its files. A negative value means none. Default: 56 MiB.
	ReserveBytes int64
	// MemoryBytes limits the resident memory that tables add to the process of a volatile node. It covers the data,
	// the room to compact it, CacheBytes, RetainBytes and the headroom of the garbage collector at GOGC=100. A little
	// more than half of it holds data. Beyond that, writes that add data fail with ErrFull. On a volatile node,
	// CacheBytes and RetainBytes default to at most 1/32 of it. The minimum is 16 MiB, but the fixed costs of a busy
	// node may exceed a budget below 128 MiB. Default: 1 GiB.
	MemoryBytes int64
	// RetainBytes is the memory for recent log entries. When the entries exceed it, the node trims them to three
	// quarters of it. An additional quarter keeps older changes for prefix watches, with an equal share for each
	// table that needs it. A prefix watch that falls behind both must copy the data again.
	// The minimum is 1 MiB. Default: 32 MiB.
	RetainBytes int
	// CatchUpBytes limits the older log entries that the node keeps on disk while another replica is absent, lags
	// or is being copied, or while an archiver is behind. A replica that needs more gets a snapshot, and an archive
	// gets a gap. The entries never take more than half of the space that is left for data. A volatile node keeps them
	// in memory, within MemoryBytes. A negative value means none. Default: no further limit.
	CatchUpBytes int64
	// SlowReplicaThreshold is how much longer than the others a replica may take to store a write. A node that often
	// takes longer leaves the in-sync sets and loses its primary roles, until it keeps up again. To keep a replica
	// 80 ms away in sync, set 100 ms or more on all nodes. A follower that stops blocks writes for the threshold plus
	// about 30 ms, unless it fails or reports a faulty disk sooner. Default: 10 ms.
	//
	// The last in-sync replica outside the primary's Zone is exempt, so that the partition survives the loss of that
	// zone. It stays unless a write takes it a second, or the threshold if that is longer, and returns at half of that
	// time. To prefer speed, give all nodes the same Zone.
	SlowReplicaThreshold time.Duration
	// ScrubInterval is how often the node reads each of its replicas from disk, and compares the checksums of the
	// partitions that it is the primary of. The first pass begins within a minute of Start. The minimum is one
	// second. A negative value disables the background scrub, but not [Verify]. Default: 24 hours.
	ScrubInterval time.Duration
	// ScrubBytesPerSecond limits the background scrub. A pass reads the data twice. Default: 2 MiB.
	ScrubBytesPerSecond int64
}

// Configure sets the options that all tables of a node share. Call it before Start. The node then serves the
// cluster's tables even if it declares none, so call it only in a program that uses tables.
// The error is ErrInvalid, which also makes Start fail, or clusterkit.ErrStarted.
//
// Keep the call when you remove the program's last table or state machine, because a cluster that has tables refuses an
// owner without them. To remove all tables with their data instead, stop all nodes, and delete replica and
// stores/replica in each DataDir. The cluster still remembers their types until you drop them through a node that calls
// Configure.
func Configure(node *clusterkit.ClusterKit, options NodeOptions) error {
	s, err := service.Attach(attach.Of(node))
	if err != nil {
		return err
	}
	return s.Configure(service.Options(options))
}

// WriteOption changes one write. The zero value changes nothing.
type WriteOption struct{ apply func(*rawtable.WriteOptions) }

func collectWriteOptions(options []WriteOption) rawtable.WriteOptions {
	if len(options) == 0 {
		return rawtable.WriteOptions{} // This avoids the allocation of collected.
	}
	var collected rawtable.WriteOptions
	for _, option := range options {
		if option.apply != nil {
			option.apply(&collected)
		}
	}
	return collected
}

// WithTTL gives the key its own TTL in the place of Options.TTL. With 0 the key does not expire.
func WithTTL(ttl time.Duration) WriteOption {
	return WriteOption{func(o *rawtable.WriteOptions) { o.SetTTL(ttl) }}
}

// IfAbsent makes the write fail with ErrConditionFailed if the key exists.
func IfAbsent() WriteOption {
	return WriteOption{func(o *rawtable.WriteOptions) { o.SetCondition(protocol.IfAbsent, 0) }}
}

// IfExists makes the write fail with ErrConditionFailed if the key does not exist or has expired. Pass it to a write
// that follows a read or runs in a Reconcile function, so that it cannot bring back a key that was just deleted.
// It does not notice that a key was deleted and created again; IfRevision does.
func IfExists() WriteOption {
	return WriteOption{func(o *rawtable.WriteOptions) { o.SetCondition(protocol.IfExists, 0) }}
}

// IfRevision makes the write fail with ErrConditionFailed unless the key has the given Entry.Revision.
// A revision of 0 requires that the key does not exist. Two conditions that contradict each other are ErrInvalid.
func IfRevision(revision uint64) WriteOption {
	return WriteOption{func(o *rawtable.WriteOptions) { o.SetCondition(protocol.IfRevision, revision) }}
}

// WithIdempotencyKey makes a call take effect once, however often the application repeats it and through
// whichever node. The idempotency key has 1 to 256 bytes, and is scoped to the table key.
//
// The partition remembers a successful call for ten minutes, and a repetition returns the first result.
// A Method's encoded result may have up to 4,096 bytes for that, and an Update's up to 4,095. Beyond that
// the repetition returns ErrAlreadyApplied. A failed call is not remembered.
// A repetition with another value, option or argument returns ErrKeyReused. The functions of two Updates
// cannot be compared, so any Update with the same idempotency key counts as a repetition.
// The prefix "\x00result of " is reserved, and returns ErrInvalid.
func WithIdempotencyKey(key string) WriteOption {
	return WriteOption{func(o *rawtable.WriteOptions) { o.SetIdempotencyKey(key) }}
}

// ReturnRevision stores the revision of a successful write in *revision. It stores 0 if the call changed
// nothing, as when it deletes a key that does not exist.
func ReturnRevision(revision *uint64) WriteOption {
	return WriteOption{func(o *rawtable.WriteOptions) { o.RevisionOut = revision }}
}
