package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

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
	routes, err := t.router.Routes(ctx)
	if err != nil {
		return nil, err
	}
	grants := t.grants.Load()
	if grants != nil && grants.version == routes.Version() {
		return grants, nil
	}
	response, err := t.send(ctx, name, &protocol.Request{Op: protocol.OpDescribe, Keys: []protocol.Key{t.key("")}})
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
			"use other credentials, or extend the role in Security.Roles", ErrDenied, key.Name, key.Table)
	}
	return policy.Authorize(ctx, protocol.OpWrite, key)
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

// verifyMutations returns a router.Batch.verify that also denies every partition if one of the mutations is denied.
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
