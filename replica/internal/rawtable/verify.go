package rawtable

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// isVerified reports whether the table is known to match its record in the catalog.
func (t *Table) isVerified() bool {
	format := t.verified.Load()
	return t.checkSchema == nil || (format != nil && !format.outdated.Load())
}

// verify compares the table's type with its record, unless it is verified. It asks the primary of a key.
func (t *Table) verify(ctx context.Context, name string) error {
	if t.isVerified() {
		return nil
	}
	response, err := t.Send(ctx, name, t.describeRequest())
	if err != nil {
		return err
	}
	return t.verifySchema(&response)
}

// verifyFallbackDelay is how long verifyOnAnyNode waits for the first node before it asks the others.
const verifyFallbackDelay = 500 * time.Millisecond

// verifyOnAnyNode is verify for a call that must not depend on one primary. If no node confirms the table,
// the error is that of the key's primary.
func (t *Table) verifyOnAnyNode(ctx context.Context, name string) error {
	ctx, cancel := context.WithCancel(ctx)
	var others sync.WaitGroup
	defer others.Wait()
	defer cancel()
	ask := func(target router.Shard) {
		var response protocol.Response
		err := t.router.SendToShard(ctx, target, t.describeRequest(), &response)
		if err == nil && response.Status == protocol.StatusOK && t.verifySchema(&response) == nil {
			cancel()
		}
	}
	others.Go(func() {
		routes, err := t.router.Routes(ctx)
		if err != nil || !wakeup.Sleep(ctx, verifyFallbackDelay) {
			return
		}
		asked := make(map[string]bool)
		for _, target := range router.ShardsOf(routes, "") {
			if node, _ := routes.Primary(target.Partition); !asked[node] {
				asked[node] = true
				others.Go(func() { ask(target) })
			}
		}
	})
	if err := t.verify(ctx, name); !t.isVerified() {
		return err
	}
	return nil
}

func (t *Table) describeRequest() *protocol.Request {
	return &protocol.Request{Op: protocol.OpDescribe, Keys: []protocol.Key{t.Key("")}}
}

// verifySchema marks the table as verified if it is compatible with the response to an OpDescribe.
func (t *Table) verifySchema(response *protocol.Response) error {
	if err := t.checkSchema(response.Result); err != nil {
		return fmt.Errorf("replica: table %q: %w", t.name, err)
	}
	if t.values != nil {
		if _, err := t.adoptDescribed(response, 0); err != nil {
			return err
		}
	}
	t.verified.Store(t.db.formats.record(t.name, uint32(response.Revision))) //#nosec G115 -- it is a FormatID
	return nil
}

// Check authorizes and verifies a scan or a watch of a key or a prefix. The timeout limits only the check.
func (t *Table) Check(ctx context.Context, name string, timeout time.Duration) error {
	if err := cmp.Or(t.err, policy.Authorize(ctx, protocol.OpScan, t.Key(name))); err != nil {
		return err
	}
	if t.isVerified() {
		return tableerr.CheckKey(name)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case t.checking <- struct{}{}:
		defer func() { <-t.checking }()
	case <-ctx.Done(): // The request reports it.
	}
	if t.isVerified() {
		return tableerr.CheckKey(name)
	}
	return cmp.Or(t.verifyOnAnyNode(ctx, name), tableerr.CheckKey(name))
}

// writeGrants is what a node has told a remote table about the role of its client. The roles of a node change
// only with a restart, so the grants are valid for one version of the routes.
type writeGrants struct {
	version uint64
	// prefixes has the writable prefixes as the names of its records.
	prefixes []protocol.Record
}

// writeGrants returns the grants of a remote table, and nil for the table of a node. If they are outdated, it asks
// the primary of the key name.
func (t *Table) writeGrants(ctx context.Context, name string) (*writeGrants, error) {
	if t.checkSchema == nil {
		return nil, nil
	}
	routes, err := t.router.Routes(ctx)
	if err != nil {
		return nil, err
	}
	grants := t.grants.Load()
	if grants != nil && grants.version == routes.Version() {
		return grants, nil
	}
	response, err := t.Send(ctx, name, t.describeRequest())
	if err != nil {
		return nil, err
	}
	grants = &writeGrants{version: routes.Version(), prefixes: response.Records}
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
			"use other credentials, or extend the role in Security.Roles", tableerr.ErrDenied, key.Name, key.Table)
	}
	return policy.Authorize(ctx, protocol.OpWrite, key)
}

// authorizePrefix returns an error unless the caller may write all keys with the prefix.
func (t *Table) authorizePrefix(ctx context.Context, prefix string) error {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	grants, err := t.writeGrants(ctx, prefix)
	if err != nil {
		return err
	}
	return grants.authorize(ctx, t.Key(prefix))
}

// verifyMutations returns a router.Batch.Verify that also denies every partition if one of the mutations is denied.
// The first primary that responds decides for all, so an unreachable one fails only its own keys.
func (t *Table) verifyMutations(mutations []protocol.Mutation) func(context.Context, string) error {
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
