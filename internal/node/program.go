package node

import (
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// program tracks the value of Node.Program as the application makes its declarations, before or after Start.
// It is safe for concurrent use.
type program struct {
	mu   sync.Mutex
	kind topology.Program
}

// declare records a declaration of the given kind. For example, a route is topology.ProgramStateless, but a program
// that also has a store remains topology.ProgramStateful. If the node may be running, the caller then
// notifies its subscribers, which makes it update its record.
func (p *program) declare(kind topology.Program) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.kind = max(p.kind, kind)
}

// current returns the value for the next registration.
func (p *program) current() topology.Program {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.kind
}
