package policy

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Denial returns why a client may not send a request, or "" if it may. A nil client may send any request.
// A node applies it to each request on a client's stream, and a router to each request whose context carries
// a client. It depends on no data and no declaration, so a denial reveals neither.
//
// It checks every key in the request, even in a field that the operation ignores. WritableClaims handles the claims.
func Denial(c *access.Client, request *protocol.Request) (denial string) {
	if c == nil {
		return ""
	}
	for _, key := range request.Keys {
		var allowed bool
		verb := "read"
		switch request.Op {
		case protocol.OpGet, protocol.OpGetStale, protocol.OpWatchKey, protocol.OpQuery, protocol.OpWatchQuery:
			allowed = c.CanRead(key.Table, key.Name)
		case protocol.OpDescribe:
			if CanSee(c, key.Table) {
				continue
			}
			return c.Denial(fmt.Sprintf("use table %.130q", key.Table))
		case protocol.OpGetForUpdate:
			verb, allowed = "write", ownsScope(c, key) // The key lock delays the other writers.
		default:
			verb, allowed = "write", c.CanWrite(key.Table, key.Name)
		}
		if !allowed {
			return keyDenial(c, verb, key)
		}
	}
	if request.Op.IsBackup() && !c.CanRead(access.Any, "") {
		return c.Denial("make a backup, which reads all tables")
	}
	// The engine never leaves the prefix, whatever the start key or the position of a cursor is.
	isRange := request.Op == protocol.OpScan || request.Op == protocol.OpChanges
	if keys := request.Range; isRange && !c.CanRead(keys.Table, keys.Prefix) {
		return c.Denial(fmt.Sprintf("read all keys with the prefix %.100q of table %q", keys.Prefix, keys.Table))
	}
	return writeDenial(c, request)
}

func writeDenial(c *access.Client, request *protocol.Request) (denial string) {
	write := &request.Write
	// A conflict reveals that a key has changed.
	for i := range write.Reads {
		if key := write.Reads[i].Key; !c.CanRead(key.Table, key.Name) {
			return keyDenial(c, "read", key)
		}
	}
	// Permission to write includes reading, which covers the conditions.
	for i := range write.Mutations {
		if key := write.Mutations[i].Key; !c.CanWrite(key.Table, key.Name) {
			return keyDenial(c, "write", key)
		}
	}
	if write.ChangesLog() && write.Log.Kind != protocol.LogCommand {
		return c.Denial("maintain the log of a state machine, which only nodes do")
	}
	if write.ChangesLog() && !c.CanWrite(write.Scope.Table, write.Scope.Name) {
		return keyDenial(c, "write", write.Scope)
	}
	// An idempotency record holds the result of an earlier call, and suppresses a later one.
	usesScope := write.LockID != 0
	for i := range write.Calls {
		usesScope = usesScope || write.Calls[i].IdempotencyKey != ""
	}
	// The scope of a method is its key, whatever the request says.
	if usesScope && request.Op != protocol.OpMethod && !ownsScope(c, write.Scope) {
		return keyDenial(c, "write", write.Scope)
	}
	return ""
}

// ownsScope reports whether a client may lock a key or a hash tag, and use its idempotency records.
func ownsScope(c *access.Client, scope protocol.Key) bool {
	if !scope.IsTagScope() {
		return c.CanWrite(scope.Table, scope.Name)
	}
	tag, tagged := protocol.HashTag(scope.Name)
	return tagged && canWriteTag(c, tag)
}

// WritableClaims returns the parts of the claims that a client may write. A claim delays other writers, so permission
// to read is not enough. The result stays within the limits of a request. A nil client keeps all claims.
func WritableClaims(c *access.Client, claims []protocol.Read) []protocol.Read {
	if c == nil {
		return claims
	}
	var keys, ranges []protocol.Read
	for _, claim := range claims {
		if claim.IsRange {
			ranges = appendWritableRanges(ranges, c, claim)
		} else if c.CanWrite(claim.Key.Table, claim.Key.Name) {
			keys = append(keys, claim)
		}
	}
	return append(keys, ranges[:min(len(ranges), protocol.MaxPrefixReads, protocol.MaxItems-len(keys))]...)
}

func appendWritableRanges(ranges []protocol.Read, c *access.Client, claim protocol.Read) []protocol.Read {
	if c.CanWrite(claim.Key.Table, claim.Key.Name) {
		return append(ranges, claim)
	}
	for _, prefix := range WritablePrefixes(c, claim.Key.Table) {
		if strings.HasPrefix(prefix, claim.Key.Name) && c.CanWrite(claim.Key.Table, prefix) {
			part := claim
			part.Key.Name = prefix
			ranges = append(ranges, part)
		}
	}
	return ranges
}

func keyDenial(c *access.Client, verb string, key protocol.Key) string {
	if key.IsTagScope() {
		return c.Denial(fmt.Sprintf("%s keys with the hash tag %.100q", verb, key.Name))
	}
	return c.Denial(fmt.Sprintf("%s key %.100q of table %q", verb, key.Name, key.Table))
}

// Authorize applies Denial before a call sends its first request. key may be a prefix, and a backup has none.
// The error is ErrDenied.
func Authorize(ctx context.Context, op protocol.Op, key protocol.Key) error {
	c := access.FromContext(ctx)
	if c == nil {
		return nil
	}
	request := protocol.Request{Op: op}
	if op == protocol.OpScan {
		request.Range = protocol.Range{Table: key.Table, Prefix: key.Name}
	} else if !op.IsBackup() {
		request.Keys = []protocol.Key{key}
	}
	if denial := Denial(c, &request); denial != "" {
		return tableerr.FromStatus(protocol.StatusDenied, denial)
	}
	return nil
}

// TagIdempotencyKey returns the idempotency key under which a partition remembers a client's transaction.
// Roles with disjoint grants can share a hash tag. Without keys of its own, one role could probe for the
// transactions of another, or suppress them by using their keys first.
func TagIdempotencyKey(c *access.Client, key string) string {
	if key == "" || c.CanWrite(access.Any, "") {
		return key
	}
	digest := sha256.Sum256([]byte(c.Identity().Role + "/" + key))
	return string(digest[:])
}
