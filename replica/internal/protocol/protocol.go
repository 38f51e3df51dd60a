// Package protocol defines the requests and responses of tables. Nodes and clients use the same ones.
//
// A request concerns one partition and goes to its primary; OpReadLogs is the exception. It carries nothing that is
// copied into the log unchecked: the primary evaluates it and replicates the effects.
package protocol

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Limits of a request. Validate enforces them.
const (
	// MaxTableBytes is the maximum length of a table name.
	MaxTableBytes = 128
	// MaxKeyBytes is the maximum length of a key.
	MaxKeyBytes = 4 << 10
	// MaxIdempotencyKeyBytes is the maximum length of an idempotency key.
	MaxIdempotencyKeyBytes = 256
	// ResultKeyPrefix starts the idempotency keys under which state machines store results. Applications cannot use it.
	ResultKeyPrefix = "\x00result of "
	// MaxValueBytes is the maximum size of an encoded value, and of the argument or result of a method.
	MaxValueBytes = 1 << 20
	// MaxWriteBytes is the maximum of Write.Size. It has room for a transaction with 3 MiB of keys and values,
	// and for the overhead of its MaxItems mutations.
	MaxWriteBytes = 3<<20 + 768<<10
	// MaxItems is the maximum number of keys, mutations, reads or calls in one request.
	MaxItems = 1024
	// MaxPrefixReads is the maximum number of Reads of one Write that cover a range.
	MaxPrefixReads = 64
	// MaxTraceBytes is the maximum length of Request.Trace.
	MaxTraceBytes = 1 << 10
	// MaxTTL is the longest TTL.
	MaxTTL = 100 * 365 * 24 * time.Hour
)

const (
	// IdempotencyWindow is how long a partition remembers an idempotency key, by its clock.
	IdempotencyWindow = 10 * time.Minute
	// MaxRememberedResultBytes is the size of the largest result that is stored with an idempotency key.
	MaxRememberedResultBytes = 4 << 10
)

// NoTTL as Mutation.TTL means that the key never expires, whatever the table's default is.
const NoTTL time.Duration = -1

// Op is the kind of a request.
type Op uint8

// The operations. Each comment lists the fields of the request and of a successful response.
const (
	// OpGet reads Keys linearizably. The response has Records in the same order, ReadIndex and
	// Clock. If the values are large, it has only the first records and sets More. Without keys the
	// request is a barrier: every write that was acknowledged before is at or before Position.
	OpGet Op = iota + 1
	// OpGetStale reads Keys from any in-sync replica that has applied After. The response is that
	// of OpGet, or StatusRedirect if the replica is behind.
	OpGetStale
	// OpGetForUpdate acquires the advisory lock on Keys[0] and reads the key, including uncommitted writes.
	// The response has Records[0], ReadIndex, Clock, Revision and LockID. The caller must not reveal
	// what it has read until an OpWrite with that Read has succeeded. Locks only prevent conflicts
	// and starvation; correctness does not depend on them. The lock on a tag scope has no effect without Priority.
	OpGetForUpdate
	// OpWrite evaluates Write atomically. The response has the Revision of the written records, or 0 if
	// no key has changed.
	OpWrite
	// OpScan reads one page of Range, in its order. The response has Records, More, ReadIndex and
	// Clock. The page reflects exactly the entries up to Position, whose last revision is Revision.
	// Result is the shortest prefix of Range.Prefix that the role of the connection may read.
	OpScan
	// OpWatchKey waits until the committed revision of Keys[0] differs from Revision, where 0 means
	// absent. The response has Records[0]. Shortly before the timeout, it has no records instead.
	// After is zero, or the Position of the previous response. If it is set, a key that is still absent is
	// also reported if it may have existed since then.
	OpWatchKey
	// OpChanges waits for committed changes that match Range.Prefix and Filter, and follow the position After.
	// The response has Records in log order, and the Position at which to continue. It has no
	// records shortly before the timeout, or after skipping many unrelated entries. More means that
	// Position is not the end of the log. Otherwise Revision is the last revision up to Position.
	// A position is also valid in both children of a later split. After may also be RecentPosition.
	// Result is as for OpScan.
	OpChanges
	// OpMethod runs Method on Keys[0] at the primary, as the call Write.Calls[0].
	// The response has Result and Revision. The engine does not handle it; package service does.
	OpMethod
	// OpDescribe asks any node for the record of the table Keys[0].Table. Result is a rawtable.Description in JSON,
	// and Revision is its FormatID. The names of the Records are the prefixes that the sender may write.
	// The engine does not handle it; package service does.
	OpDescribe
	// OpExport reads the page at Export from a snapshot of all tables. Result has the entries in the form of package
	// tablebackup. LockID identifies the snapshot, which ReadIndex, Revision, Clock and TopologyVersion describe.
	// Unless the page is the last, Records[0].Value is the next Export.From. The response is StatusCompacted if the
	// node does not have the snapshot.
	//
	// With Export.Machine, Result is a piece of an archive, and is empty while the node is still taking the snapshot.
	// The response is StatusConflict if the machine cannot be exported. Result is then the archive of an empty state.
	OpExport
	// OpQuery runs Method as a query of the state machine Keys[0].Table, linearizably. The response has Result.
	// With an empty key, it may go to any partition. Only a client that may read all keys may read that one.
	// The engine does not handle it; package machine does.
	OpQuery
	// OpWatchQuery is OpQuery, but waits while the query has no answer.
	OpWatchQuery
	// OpReadLog reads one page of the applied entries that follow After, for all tables. It never waits for a change.
	// Result has the changes in the form of tablebackup.LogPacker. The response also has Clock, and the Position at
	// which to continue. More means that Position is not the end of the log. A Message says why no log describes the
	// changes up to Position. The response is StatusCompacted if the replica's log starts later than After. It then
	// has Clock too, and Position is the end of the log. ReadIndex is After.Index+1 if that entry begins an epoch, and
	// otherwise 0.
	//
	// With Through, the request may go to any replica, and the response has no Clock.
	OpReadLog
	// The next one is OpReadLogs.
)

// Key identifies a record.
type Key struct {
	Table, Name string
}

// IsTagScope reports whether the key stands for a whole hash tag, as the Write.Scope of a transaction does.
func (k Key) IsTagScope() bool { return k.Table == "" && k.Name != "" }

// HashTag returns the part of a key name that determines its partition, and whether that is a tag.
// See [ring.HashTag].
func HashTag(name string) (hashed string, tagged bool) { return ring.HashTag(name) }

// Request is one operation on one partition.
type Request struct {
	Op Op
	// Partition is the index of the partition, and PartitionCount is the number of partitions that the
	// sender assumed. The response is StatusRedirect if the count has changed.
	Partition, PartitionCount int
	// TopologyVersion is the version by which the sender routed the request. The receiver first waits
	// until it has applied that version.
	TopologyVersion uint64
	// CatalogVersion is the topology version in which the request's table names are meant. The response is
	// StatusTableDropped if one of those tables was dropped later. With 0, the receiver uses its current version.
	CatalogVersion uint64
	// Formats, unless it is 0, covers the formats that the sender has verified. The response is StatusTableDropped
	// if the catalog has others.
	Formats FormatSum
	// Trace identifies the sender's span, or is empty. Package tracing defines its format.
	Trace string
	// ForClient means that a client has caused the request, and not the application on a node. The receiver sets
	// it in every request on a client's stream.
	ForClient bool

	Keys     []Key
	Range    Range
	Filter   PrefixFilter
	After    replog.Position
	Revision uint64
	Write    Write
	Method   Method
	Export   Export
	// NoWait makes OpWatchKey and OpChanges respond immediately, even if they have no records.
	NoWait bool
	// ValueLimit, unless it is 0, makes OpGet and OpGetStale respond with StatusTooLarge instead of a value
	// that has more bytes. A node also sets it to the size of the page in each OpReadLog of an OpReadLogs.
	ValueLimit int
	// LockID, unless it is 0, is the ID for the lock of an OpGetForUpdate. A sender that chooses a random ID can
	// release the lock without having received the response.
	LockID uint64
	// Priority is for OpGetForUpdate.
	Priority Priority
	// Through, unless it is zero, is the Position of the primary's StatusCompacted. An OpReadLog ends there.
	Through replog.Position
	// Logs is for OpReadLogs.
	Logs Logs
}

// Method names a function that is registered on the nodes, and holds its encoded argument.
type Method struct {
	Name     string
	Argument []byte
	// NeedsRevision means that the caller uses Response.Revision, so no later call may share its write.
	NeedsRevision bool
	// Codecs, unless it is empty, names the caller's codecs for the argument and the result. They must be the
	// node's, because the bytes of one codec can be a different value in another.
	Codecs string
	// Condition and Revision are as in Mutation. If the condition does not hold, the method does not run.
	// A query ignores them.
	Condition Condition
	Revision  uint64
}

// Write is an atomic change to one partition. Without mutations it only validates Reads.
type Write struct {
	// Calls are the API calls that the write completes. There is at least one.
	Calls []Call
	// Scope is the key to which the idempotency keys of the calls belong. Its table may be empty.
	Scope Key
	// Reads must be unchanged, or the response is StatusConflict. ReadEpoch is the Response.Epoch
	// that all of them were made in. See also MarkBlind.
	Reads     []Read
	ReadEpoch uint64
	// Mutations have distinct keys, or else are the successive changes of one key; see Superseded.
	Mutations []Mutation
	// LockID is the Response.LockID of an OpGetForUpdate on Scope, or 0. The write releases that lock.
	LockID uint64
	// Log changes the command log of the state machine Scope.Table. Such a write has one call, and neither reads nor
	// mutations.
	Log LogChange
}

// Superseded returns how many of the first mutations a later one replaces. It is 0 unless the write combines
// the changes that several calls make to one key. Those have no conditions, and none deletes an absent key.
// They get consecutive revisions, which end with that of the write. Only the log has the superseded ones.
func (w *Write) Superseded() int {
	if len(w.Mutations) < 2 || w.Mutations[0].Key != w.Mutations[1].Key {
		return 0
	}
	return len(w.Mutations) - 1
}

// IsCheck reports whether the write only asks which of its calls on a key the primary would refuse.
// The response has Refusals.
func (w *Write) IsCheck() bool {
	if len(w.Mutations) > 0 || len(w.Reads) > 0 || w.ChangesLog() || w.Scope.Table == "" {
		return false
	}
	return !slices.ContainsFunc(w.Calls, func(call Call) bool { return !call.Failed })
}

// CallID identifies an API call in all of its attempts. It is random or otherwise globally unique.
type CallID [16]byte

// Call identifies an API call, so that it takes effect at most once.
//
// Two mechanisms provide that. The log entry of a write contains the ID of each call, and the primary
// searches its log for the ID when Attempt is above 0. This covers the library's own retries, and
// needs no storage. An IdempotencyKey covers the application's retries, and is stored as a record.
type Call struct {
	ID CallID
	// Attempt is the number of earlier attempts whose outcome is unknown. An attempt that was
	// refused does not count.
	Attempt int
	// Epoch is the epoch in which this attempt may be evaluated. In another one the response is
	// StatusStaleCall. This keeps a delayed attempt from overtaking a later one.
	Epoch uint64
	// Since is a Response.Position that the sender got from this partition, in Epoch or earlier,
	// before the first attempt. It may change only while Attempt is 0.
	Since replog.Position

	// IdempotencyKey is optional. Fingerprint is a hash of what the call asks for.
	IdempotencyKey string
	Fingerprint    uint64
	// Result is returned to a repetition of the call.
	Result []byte
	// Failed means that the application's function returned an error. The primary checks whether
	// the call is a repetition, but does not remember it.
	Failed bool

	// Fence is optional.
	Fence Fence
}

// Fence makes a call conditional on the epoch of any partition. The zero Fence has no effect.
type Fence struct {
	Partition int
	Epoch     uint64
}

// Read is a key or a range that a write depends on.
type Read struct {
	// Key is the key, or the table and prefix of the range.
	Key Key
	// IsRange selects the keys that have the prefix and are between Start, inclusive, and End, exclusive.
	// An empty End means no upper bound.
	IsRange    bool
	Start, End string
	// Index is the Response.ReadIndex of the read.
	Index uint64
}

// Condition is a precondition of a mutation or a method.
type Condition uint8

// The conditions.
const (
	Always     Condition = iota
	IfAbsent             // the key does not exist
	IfRevision           // the key has Mutation.Revision, where 0 means absent
	IfExists             // the key exists
)

// Mutation sets or deletes one key.
type Mutation struct {
	Key    Key
	Delete bool
	Value  []byte
	// TTL is the key's TTL setting, NoTTL, or 0 for the table's default.
	TTL time.Duration
	// InheritsTTL is as in Record. The receiver sets it when it puts the table's default in the place of a zero TTL.
	// A restore sets it together with the TTL that the key had in the backup.
	InheritsTTL bool
	// WallClock means that the table has the option WallClockTTL. The receiver sets it, so it is not encoded.
	WallClock bool
	// Remaining, if positive, is the time until a key with a TTL expires. It is for restores.
	Remaining time.Duration
	// Deadline, if positive, is the wall-clock time at which a key with a TTL expires, in Unix nanoseconds. It is
	// for restores. It takes precedence over Remaining, and applies even without WallClock.
	Deadline int64
	// RestoredRevision, unless it is 0, is the revision that the key gets. The receiver sets it for the hidden table of
	// a restore, so it is not encoded.
	RestoredRevision uint64

	Condition Condition
	Revision  uint64
}

// Response is the result of a request.
type Response struct {
	Status Status
	// Message gives details if the status is not StatusOK, or says why an exported state machine differs.
	// See also OpReadLog.
	Message string
	// TopologyVersion and Epoch are those that the responder has applied.
	TopologyVersion, Epoch uint64
	// Position is a committed position of the partition, or zero.
	Position replog.Position

	Records []Record
	More    bool
	// ReadIndex is the index up to which the records reflect the log, at least.
	ReadIndex uint64
	// Clock is the partition's clock. It advances only while the partition accepts writes.
	Clock time.Duration
	// RestoredAt is the topology.Table.RestoredAt of the table that a read has seen.
	RestoredAt uint64
	// Revision is described at each Op. For OpGetForUpdate it is the last revision that the partition
	// has issued. A Write with n calls then gets a revision of at least Revision+n.
	Revision uint64
	LockID   uint64
	// Call is the index in Write.Calls of the call that the status concerns; see Status.ConcernsCall.
	Call   int
	Result []byte
	// Retried means that a StatusDuplicate refers to an earlier attempt with the same Call.ID, and not to
	// another call with the same idempotency key.
	Retried bool
	// Refusals has all refused calls of a check; see Write.IsCheck. If their results are large, it has only
	// the first ones, and More is set.
	Refusals []Refusal
}

// Refusal is the response to one call of a check. Its fields are those of Response, and its status concerns the call.
type Refusal struct {
	Call     int
	Status   Status
	Message  string
	Result   []byte
	Revision uint64
}

// Record is the state of a key, or a change to it.
type Record struct {
	// Name is set in the responses to OpScan, OpChanges and OpDescribe.
	Name   string
	Exists bool
	// Expired distinguishes an expiry from a delete in the response to OpChanges.
	Expired bool
	// InheritsTTL means that the key has no TTL setting of its own. TTL is then the table's default at the time of the
	// last write, and the next write must take the default again, because an operator may have changed it.
	InheritsTTL bool
	Value       []byte
	// Revision is that of the last change. It is 0 if a read finds no record.
	Revision uint64
	// TTL is that of the last write, and Remaining is the time until the key expires. Both are 0 without a TTL.
	TTL, Remaining time.Duration
	// Deadline is the wall-clock time at which the key expires, in Unix nanoseconds. It is 0 if the key has no TTL,
	// or if its TTL runs on the partition's clock.
	Deadline int64
}

// TTLSetting returns the Mutation.TTL of a write that keeps the key's TTL setting.
func (r *Record) TTLSetting() time.Duration {
	switch {
	case !r.Exists || r.InheritsTTL:
		return 0
	case r.TTL == 0:
		return NoTTL
	}
	return r.TTL
}

// Status is the outcome of a request. Only StatusOK and StatusUnknown mean that this attempt may have
// changed something.
type Status uint8

// The statuses. Their numbers are part of the protocol.
const (
	StatusOK Status = iota
	// StatusUnknown means that the write may still take effect. Retry with the next Call.Attempt.
	StatusUnknown
	// StatusRedirect means that this node cannot serve the request with the given routing.
	// Retry with the response's topology version or a later one.
	StatusRedirect
	// StatusNoLease means that the primary cannot reach a quorum. Retry.
	StatusNoLease
	// StatusOverloaded means that a queue is full or that the request waited too long. Retry after a backoff.
	StatusOverloaded
	// StatusTooFewReplicas means that the partition has fewer than MinInSyncReplicas in-sync replicas.
	StatusTooFewReplicas
	// StatusFull means that a replica has no space for a write that adds data.
	StatusFull
	// StatusConflict means that one of Write.Reads has changed. Read again.
	StatusConflict
	// StatusConditionFailed means that the condition of a mutation does not hold.
	StatusConditionFailed
	// StatusCompacted means that the primary does not have all changes that follow Request.After.
	StatusCompacted
	// StatusInvalid means that the request is malformed.
	StatusInvalid
	// StatusTooLarge means that the request exceeds a limit.
	StatusTooLarge
	// StatusUnknownTable means that the catalog does not have the table.
	StatusUnknownTable
	// StatusUnknownMethod means that the node does not declare the method.
	StatusUnknownMethod
	// StatusMethodFailed means that the method returned an error, which Message and Result describe.
	StatusMethodFailed

	// StatusDuplicate means that the call has already taken effect. The response has its Result and Revision.
	StatusDuplicate
	// StatusDuplicateWithoutResult is StatusDuplicate for a result above MaxRememberedResultBytes.
	StatusDuplicateWithoutResult
	// StatusKeyReused means that another request has used the call's idempotency key.
	StatusKeyReused
	// StatusStaleCall means that Call.Epoch is not current, or that the Call.Since of a first attempt is
	// too old. Retry immediately with the response's Epoch, and with its Position if Attempt is 0.
	StatusStaleCall
	// StatusForgotten means that the log no longer shows whether an earlier attempt took effect.
	StatusForgotten
	// StatusFenced means that the epoch of Call.Fence has ended.
	StatusFenced

	// StatusDenied means that the client's role does not allow the request.
	StatusDenied
	// StatusTooManyWatches and StatusTooManyBytes mean that the client, or all clients together, have reached
	// a limit. Retry after a backoff.
	StatusTooManyWatches
	StatusTooManyBytes

	// StatusDamaged means that the request needs keys of which no reachable replica has an intact copy.
	StatusDamaged
	// StatusTableDropped means that an operator has dropped the table.
	StatusTableDropped
	// StatusUndecodable means that the primary's state machine would misread the command.
	StatusUndecodable
	// StatusDiscarded means that an operator has removed the command from the log of its state machine.
	StatusDiscarded
	// StatusMachineStopped means that the state machine has stopped, and that no other replica can take over.
	StatusMachineStopped

	statusCount
)

// ConcernsCall reports whether the status applies only to the call Response.Call. The write had no
// effect, so the sender may compute it again without that call.
func (s Status) ConcernsCall() bool { return s >= StatusDuplicate && s <= StatusFenced }
