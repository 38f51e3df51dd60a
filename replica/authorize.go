package replica

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// authorize returns why a client may not send a request, or "" if it may. It is the only access check of tables.
// A node applies it to each request on a client's stream, and a router to each request whose context carries
// a client. It depends on no data and no declaration, so a denial reveals neither.
//
// It checks every key in the request, even in a field that the operation ignores.
func authorize(c *access.Client, request *protocol.Request) (denial string) {
	if c == nil {
		return ""
	}
	for _, key := range request.Keys {
		var allowed bool
		verb := "read"
		switch request.Op {
		case protocol.OpGet, protocol.OpGetStale, protocol.OpWatchKey:
			allowed = c.CanRead(key.Table, key.Name)
		case protocol.OpDescribe:
			if key.Table == "" || c.CanSee(key.Table) { // The list of tables has only those that c can see.
				continue
			}
			return c.Denial(fmt.Sprintf("use table %.130q", key.Table))
		case protocol.OpGetForUpdate:
			verb, allowed = "write", ownsScope(c, key) // The key lock delays the other writers.
		default:
			verb, allowed = "write", c.CanWrite(key.Table, key.Name)
		}
		if !allowed {
			return denyKey(c, verb, key)
		}
	}
	// The engine never leaves the prefix, whatever the start key or the position of a cursor is.
	isRange := request.Op == protocol.OpScan || request.Op == protocol.OpChanges
	if keys := request.Range; isRange && !c.CanRead(keys.Table, keys.Prefix) {
		return c.Denial(fmt.Sprintf("read all keys with the prefix %.100q of table %q", keys.Prefix, keys.Table))
	}
	return authorizeWrite(c, request)
}

func authorizeWrite(c *access.Client, request *protocol.Request) (denial string) {
	write := &request.Write
	// A conflict reveals that a key has changed.
	for i := range write.Reads {
		if key := write.Reads[i].Key; !c.CanRead(key.Table, key.Name) {
			return denyKey(c, "read", key)
		}
	}
	// Permission to write includes reading, which covers the conditions.
	for i := range write.Mutations {
		if key := write.Mutations[i].Key; !c.CanWrite(key.Table, key.Name) {
			return denyKey(c, "write", key)
		}
	}
	// An idempotency record holds the result of an earlier call, and suppresses a later one.
	usesScope := write.LockID != 0
	for i := range write.Calls {
		usesScope = usesScope || write.Calls[i].IdempotencyKey != ""
	}
	// The scope of a method is its key, whatever the request says.
	if usesScope && request.Op != protocol.OpMethod && !ownsScope(c, write.Scope) {
		return denyKey(c, "write", write.Scope)
	}
	return ""
}

// ownsScope reports whether a client may lock a key or a hash tag, and use its idempotency records.
func ownsScope(c *access.Client, scope protocol.Key) bool {
	if !scope.IsTagScope() {
		return c.CanWrite(scope.Table, scope.Name)
	}
	tag, tagged := protocol.HashTag(scope.Name)
	return tagged && c.CanWriteTag(tag)
}

func denyKey(c *access.Client, verb string, key protocol.Key) string {
	if key.IsTagScope() {
		return c.Denial(fmt.Sprintf("%s keys with the hash tag %.100q", verb, key.Name))
	}
	return c.Denial(fmt.Sprintf("%s key %.100q of table %q", verb, key.Name, key.Table))
}

// authorizeCall applies authorize before a call sends its first request. key may be a prefix.
func authorizeCall(ctx context.Context, op protocol.Op, key protocol.Key) error {
	c := access.FromContext(ctx)
	if c == nil {
		return nil
	}
	request := protocol.Request{Op: op}
	if op == protocol.OpScan {
		request.Range = protocol.Range{Table: key.Table, Prefix: key.Name}
	} else {
		request.Keys = []protocol.Key{key}
	}
	if denial := authorize(c, &request); denial != "" {
		return tableerr.FromStatus(protocol.StatusDenied, denial)
	}
	return nil
}

// writeGrants is what a node has told a table of Dial about the role of its client. The roles of a node change
// only with a restart, so the grants are valid for one version of the routes.
type writeGrants struct {
	version uint64
	// prefixes has the writable prefixes as the names of its records.
	prefixes []protocol.Record
}

// writeGrants returns the grants of a table of Dial, and nil for the table of a node. If they are outdated, it asks
// the primary of the key name.
func (t *Table[V]) writeGrants(ctx context.Context, name string) (*writeGrants, error) {
	if t.store != nil {
		return nil, nil
	}
	routes, err := t.router.routes(ctx)
	if err != nil {
		return nil, err
	}
	grants := t.grants.Load()
	if grants != nil && grants.version == routes.version() {
		return grants, nil
	}
	response, err := t.send(ctx, name, &protocol.Request{Op: protocol.OpDescribe, Keys: []protocol.Key{t.key("")}})
	if err != nil {
		return nil, err
	}
	grants = &writeGrants{version: routes.version(), prefixes: response.Records}
	t.grants.Store(grants)
	return grants, nil
}

// authorize returns ErrDenied unless both the grants and the client in ctx allow writing a key or a prefix.
// A nil receiver allows everything.
//
// A call that sends several writes checks all its keys first, because the nodes would deny only some of the writes.
func (g *writeGrants) authorize(ctx context.Context, key protocol.Key) error {
	covers := func(prefix protocol.Record) bool { return strings.HasPrefix(key.Name, prefix.Name) }
	if g != nil && !slices.ContainsFunc(g.prefixes, covers) {
		return fmt.Errorf("%w: the client's role may not write the key or prefix %.100q of table %q: "+
			"use other credentials, or extend the role in Security.Roles", ErrDenied, key.Name, key.Table)
	}
	return authorizeCall(ctx, protocol.OpWrite, key)
}

// authorizePrefix returns an error unless the caller may write all keys with the prefix.
func (t *Table[V]) authorizePrefix(ctx context.Context, prefix string) error {
	ctx, cancel := context.WithTimeout(ctx, t.options.Timeout)
	defer cancel()
	grants, err := t.writeGrants(ctx, prefix)
	if err != nil {
		return err
	}
	return grants.authorize(ctx, t.key(prefix))
}

// verifyMutations returns a batchRun.verify that also denies every partition if one of the mutations is denied.
// The first primary that responds decides for all, so an unreachable one fails only its own keys.
func (t *Table[V]) verifyMutations(mutations []protocol.Mutation) func(context.Context, string) error {
	var decide sync.Once
	var decided atomic.Bool
	var denial error
	return func(ctx context.Context, name string) error {
		if err := t.verify(ctx, name); err != nil {
			return err
		}
		if decided.Load() {
			return denial
		}
		grants, err := t.writeGrants(ctx, name)
		if err != nil {
			return err
		}
		decide.Do(func() {
			for i := 0; i < len(mutations) && denial == nil; i++ {
				denial = grants.authorize(ctx, mutations[i].Key)
			}
			decided.Store(true)
		})
		return denial
	}
}

// tagIdempotencyKey returns the idempotency key under which a partition remembers a client's transaction.
// Roles with disjoint grants can share a hash tag. Without keys of its own, one role could probe for the
// transactions of another, or suppress them by using their keys first.
func tagIdempotencyKey(c *access.Client, key string) string {
	if key == "" || c.CanWrite(access.Any, "") {
		return key
	}
	digest := sha256.Sum256([]byte(c.Identity().Role + "/" + key))
	return string(digest[:])
}

// admitClient applies the role and the limits of the client that has sent a valid request. It refuses the request
// and reports false unless they allow it.
func (in *incoming) admitClient() bool {
	request := &in.Request
	if denial := authorize(in.client, request); denial != "" {
		in.refuse(protocol.StatusDenied, denial)
		return false
	}
	request.ForClient = request.ForClient || in.client != nil
	in.ReadOnly = in.client.IsReadOnly()
	if request.Op == protocol.OpWrite && request.Write.Scope.IsTagScope() {
		for i := range request.Write.Calls {
			call := &request.Write.Calls[i]
			call.IdempotencyKey = tagIdempotencyKey(in.client, call.IdempotencyKey)
		}
	}

	size := int64(len(in.remote.Payload) + decodedBytes(request))
	resource, units, refusal := access.Bytes, size+requestOverhead, protocol.StatusTooManyBytes
	if request.Op.IsWatch() {
		// A long key counts as several watches, so that their number also bounds their memory.
		resource, units, refusal = access.Watches, 1+size/requestOverhead, protocol.StatusTooManyWatches
	}
	if err := in.client.Reserve(resource, units); err != nil {
		in.refuse(refusal, err.Error())
		return false
	}
	in.resource = resource
	in.units = units
	return true
}

// hasRoomForResponse reports whether the connection and its client may queue a response of size bytes.
func (in *incoming) hasRoomForResponse(size int) bool {
	return in.remote.UnsentBytes() <= maxUnsentBytes && in.client.HasRoom(access.Bytes, int64(size))
}
