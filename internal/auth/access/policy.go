package access

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"weak"
)

// The roles that exist without configuration. An application cannot define or issue a name with "@".
const (
	// OperatorRole has every permission. It belongs to the secret, AuthToken, Authorize and the owner of DataDir.
	OperatorRole = "@operator"
	// NodeRole has all data and streams. It belongs to a node certificate that is presented to the HTTP API.
	NodeRole = "@node"
	// DefaultRole belongs to a client certificate that names no role. If a policy has no roles, DefaultRole is
	// like NodeRole. Otherwise it exists only if the policy defines it.
	DefaultRole = "client"
)

// Identity identifies an authenticated client. It contains no secret. The zero Identity has no role.
type Identity struct {
	// Role is the name of the client's role.
	Role string
	// Name distinguishes the clients of a role. Clients with the same Identity share their limits.
	Name string
}

// Fingerprint returns an Identity.Name for a token or a public key.
func Fingerprint(credential []byte) string {
	digest := sha256.Sum256(credential)
	return hex.EncodeToString(digest[:8])
}

// Policy holds the roles of a node and the resources that its clients use. It is safe for concurrent use.
type Policy struct {
	roles      map[string]*Role
	configured bool
	tokens     []roleToken
	limits     Limits
	total      budget

	mu sync.Mutex
	// clients refers to a Client as long as a request, a connection or a watch does.
	clients map[Identity]weak.Pointer[Client]
}

type roleToken struct {
	digest   [sha256.Size]byte
	identity Identity
}

// NewPolicy returns a policy with a copy of the roles, which must be valid. perClient applies where a role has no
// limit, and total applies to all clients together. A zero limit selects its default.
func NewPolicy(roles []Role, perClient, total Limits) *Policy {
	p := &Policy{
		roles:      make(map[string]*Role),
		configured: len(roles) > 0,
		limits:     perClient,
		clients:    make(map[Identity]weak.Pointer[Client]),
	}
	p.total.setLimits(total.withDefaults(defaultTotalLimits))
	builtIn := []string{OperatorRole, NodeRole}
	if !p.configured {
		builtIn = append(builtIn, DefaultRole)
	}
	for _, name := range builtIn {
		p.roles[name] = &Role{
			Name: name, Grants: []Grant{{Table: Any, Write: true}}, Streams: []string{Any},
			Operate: name == OperatorRole,
		}
	}
	for _, role := range roles {
		for _, token := range role.Tokens {
			identity := Identity{Role: role.Name, Name: Fingerprint([]byte(token))}
			p.tokens = append(p.tokens, roleToken{digest: sha256.Sum256([]byte(token)), identity: identity})
		}
		role.Tokens = nil
		role.Grants = slices.Clone(role.Grants)
		role.Streams = slices.Clone(role.Streams)
		p.roles[role.Name] = &role
	}
	return p
}

// HasRoles reports whether the application has defined any role.
func (p *Policy) HasRoles() bool { return p.configured }

// TotalConnections returns the limit on the connections of all clients together.
func (p *Policy) TotalConnections() int { return int(p.total.limit[Connections]) }

// HasTokens reports whether any role has a token.
func (p *Policy) HasTokens() bool { return len(p.tokens) > 0 }

// IdentifyToken returns the identity of a role's token. Its duration does not depend on the roles' tokens.
func (p *Policy) IdentifyToken(token string) (identity Identity, found bool) {
	digest := sha256.Sum256([]byte(token))
	for i := range p.tokens {
		if subtle.ConstantTimeCompare(digest[:], p.tokens[i].digest[:]) == 1 {
			identity, found = p.tokens[i].identity, true
		}
	}
	return identity, found
}

// Client returns the client with an identity that the caller has authenticated. The error is ErrDenied if the
// policy lacks the role.
func (p *Policy) Client(id Identity) (*Client, error) {
	role := p.roles[id.Role]
	if role == nil && id.Role == DefaultRole {
		return nil, fmt.Errorf("%w: the node has Security.Roles, and the client certificate names no role: issue one "+
			"with \"clusterkit cert client NAME --role ROLE\", or define the role %q for such certificates",
			ErrDenied, DefaultRole)
	}
	if role == nil {
		return nil, fmt.Errorf("%w: the node does not define the role %q: add it to Security.Roles on every node",
			ErrDenied, id.Role)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.clients[id].Value(); c != nil {
		return c, nil
	}
	c := &Client{identity: id, role: role, total: &p.total}
	c.own.setLimits(role.Limits.or(p.limits).withDefaults(defaultLimits))
	p.clients[id] = weak.Make(c)
	runtime.AddCleanup(c, p.forget, id)
	return c, nil
}

// forget removes the entry of a collected Client, unless a new Client has replaced it.
func (p *Policy) forget(id Identity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.clients[id].Value() == nil {
		delete(p.clients, id)
	}
}
