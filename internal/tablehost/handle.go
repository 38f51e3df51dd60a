package tablehost

// Node is a Host that a Service can be attached to.
type Node interface {
	Host
	// Attach returns the node's Service. If there is none, it attaches the result of create, which must not
	// block or call Attach or Service. It returns ErrStarted or ErrStopped if it is too late for that.
	Attach(create func(Host) Service) (Service, error)
	// Service returns the attached Service, or nil.
	Service() Service
}

// Handle refers to a Node. It has no exported methods, so clusterkit.ClusterKit embeds it without adding to
// the public API.
type Handle interface{ tableNode() Node }

type handle struct{ node Node }

func (h handle) tableNode() Node { return h.node }

// NewHandle returns a Handle for a node.
func NewHandle(node Node) Handle { return handle{node: node} }

// Of returns the Node of a *clusterkit.ClusterKit.
func Of(kit Handle) Node { return kit.tableNode() }
