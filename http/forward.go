package http

import (
	"context"
	"net"
	"net/http"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// Forwarder connects clients to addresses that they cannot reach. Its methods are called concurrently, and block.
type Forwarder interface {
	// DialTunnel opens a tunnel to the HTTP API of a member, which authenticates the client itself.
	DialTunnel(context.Context, streams.TunnelHeader) (net.Conn, error)
	// DialService connects to a service that this node has registered.
	DialService(ctx context.Context, name string) (net.Conn, error)
	// Relay copies data between the connections until either ends, and closes both.
	Relay(client, destination net.Conn)
}

// serveForward serves POST /forward. It connects the client to the HTTP API of a member, or to a service of this
// node. A request names its destination and never an address, so the node is not an open proxy.
func (h *Handler) serveForward(w http.ResponseWriter, r *http.Request) error {
	if err := checkUpgrade(r, streams.TunnelUpgrade); err != nil {
		return err
	}
	destination, err := h.dialDestination(w, r)
	if err != nil {
		return err
	}
	client, err := h.switchProtocols(w, r, streams.TunnelUpgrade)
	if client == nil {
		_ = destination.Close()
		return err
	}
	h.node.Relay(client, destination)
	return nil
}

// dialDestination connects to the node or the service that the request names.
func (h *Handler) dialDestination(w http.ResponseWriter, r *http.Request) (net.Conn, error) {
	query := r.URL.Query()
	node, service := query.Get("node"), query.Get("service")
	if (node == "") == (service == "") {
		return nil, codeMissingParam.errorf("the request has no single destination: set either node or service")
	}
	if node != "" {
		header := streams.TunnelHeader{Target: node, Client: r.RemoteAddr}
		if entry, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
			header.Entry = entry.String()
		}
		conn, err := h.node.DialTunnel(r.Context(), header)
		if err != nil {
			return nil, codeUnreachable.errorf("cannot forward to node %s: %v", quoted(node), err)
		}
		return conn, nil
	}
	// A service may rely on the network to keep clients out, and it sees this node as the source.
	if !slices.Contains(h.config.ForwardServices, service) {
		if _, err := h.config.Access.check(w, r, PermOperate); err != nil {
			return nil, codeFor(err).errorf("only operators may reach the service %s through a node: "+
				"if it authenticates its clients, add it to Security.ForwardServices", quoted(service))
		}
	}
	conn, err := h.node.DialService(r.Context(), service)
	if err != nil {
		return nil, codeUnreachable.errorf("cannot forward to the service %s: %v", quoted(service), err)
	}
	return conn, nil
}

// serveIdentity serves GET /identity. It tells a client whether an address leads to the node that it expects.
// It needs no permission, because the client asks before it sends its token, and it reveals neither ID.
func (h *Handler) serveIdentity(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	if query.Get("cluster") == "" || query.Get("node") == "" {
		return codeMissingParam.errorf("an ID is missing: set the parameters cluster and node")
	}
	match := query.Get("cluster") == h.node.ClusterID() && query.Get("node") == h.node.ID()
	return WriteOK(w, map[string]bool{"match": match})
}

// checkCluster rejects a request that is meant for another cluster. A redeployed cluster may have the same
// addresses and NodeIDs as the one that the client knows. The check precedes authentication, so that the
// client does not send its token.
func (h *Handler) checkCluster(r *http.Request) error {
	want := r.Header.Get(streams.ClusterHeader)
	if want == "" {
		return nil
	}
	switch h.node.ClusterID() {
	case want:
		return nil
	case "":
		return codeNotReady.errorf("this node has not joined a cluster yet")
	}
	return codeWrongCluster.errorf("the node belongs to another cluster than %s: "+
		"the cluster was redeployed, or the address is wrong", quoted(want))
}
