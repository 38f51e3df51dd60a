package register

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

// Op is the operation that a Request asks for.
type Op uint8

// The operations. Clients may send OpGet, OpPut and OpConfig; the others are for nodes only.
const (
	OpGet    Op = iota + 1 // return the record of Request.Key
	OpPut                  // store Request.Record, unless the replica has a newer one
	OpConfig               // return the newest Config, whatever Request.ConfigNumber is
	OpDigest               // return a page of records without values, with keys above Request.Key
	OpFetch                // return the records of Request.Keys, or of a prefix of them
	OpSynced               // report whether the state transfer for this Config is complete
)

// Request is a message to a replica. It must not be modified after it is sent.
type Request struct {
	Op        Op
	Partition int
	// ConfigNumber is the number of the Config in which the sender counts its quorum.
	ConfigNumber uint64

	Key    string       // OpGet, OpDigest
	Brief  bool         // OpGet: respond with StatusTooLong instead of a large value
	Record store.Record // OpPut
	Keys   []string     // OpFetch
}

// Status is the outcome of a Request.
type Status uint8

// The statuses of a Response.
const (
	StatusOK          Status = iota + 1
	StatusNotFound           // the key has no record
	StatusStaleConfig        // the replica has adopted a later Config; see Response.Config
	StatusNotReady           // the replica is not a member, lags behind, or is still copying
	StatusBusy               // too many requests are in pendingWrite; the replica did nothing
	StatusTooLong            // the value is too large for a size-limited read; see Response.ValueSize
	StatusFailed             // see Response.Error
)

// String returns the status in words, for error messages.
func (s Status) String() string {
	names := map[Status]string{
		StatusOK: "ok", StatusNotFound: "not found", StatusStaleConfig: "stale config", StatusNotReady: "not ready",
		StatusBusy: "busy", StatusTooLong: "value too long", StatusFailed: "failed",
	}
	if name, ok := names[s]; ok {
		return name
	}
	return fmt.Sprintf("status %d", uint8(s))
}

// Response is a replica's reply to a Request.
type Response struct {
	Status Status

	Record    store.Record   // OpGet
	Records   []store.Record // OpDigest, OpFetch
	Config    Config         // OpConfig, StatusStaleConfig
	ValueSize int            // StatusTooLong, in bytes
	Error     string         // StatusFailed
}

var errMalformed = errors.New("register: malformed message")

// failure returns the Response that reports err.
func failure(err error) Response { return Response{Status: StatusFailed, Error: err.Error()} }

// validate returns an error if no correct sender could have sent the request at the given time.
func (q *Request) validate(now time.Time) error {
	if q.Op < OpGet || q.Op > OpSynced {
		return fmt.Errorf("%w: unknown operation %d", errMalformed, q.Op)
	}
	if q.Partition < 0 || q.Partition >= math.MaxInt32 {
		return fmt.Errorf("%w: partition %d is out of range", errMalformed, q.Partition)
	}
	if q.Op != OpPut {
		return nil
	}
	// A version counts the writes to its key, and no key has had one write per microsecond since
	// 1970. This limit stops a client from exhausting the counter and blocking all later writes.
	if q.Record.Version.Epoch > uint64(now.UnixMicro()) { //#nosec G115 -- the time is after 1970
		return fmt.Errorf("register: version %v is ahead of this node's clock", q.Record.Version)
	}
	return validateRecord(&q.Record, q.Partition)
}

// validateRecord checks a record that arrived in a message about the given partition.
func validateRecord(r *store.Record, partition int) error {
	if r.Partition != partition {
		return fmt.Errorf("%w: record of partition %d, want %d", errMalformed, r.Partition, partition)
	}
	if r.Deleted && len(r.Value) > 0 {
		return fmt.Errorf("%w: tombstone with a value", errMalformed)
	}
	return nil
}
