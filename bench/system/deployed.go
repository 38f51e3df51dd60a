package system

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Deployed is a table of strings in a cluster that the harness has not started. Its credentials come from the
// environment variables of the clusterkit command: CLUSTERKIT_TOKEN, CLUSTERKIT_CA, CLUSTERKIT_CERT and CLUSTERKIT_KEY.
type Deployed struct {
	// Deployment is nil. Only faults need its other methods, and the harness injects none into such a cluster.
	cluster.Deployment
	// Addrs holds the HTTP addresses of one or more nodes.
	Addrs []string
	Table string
	// TokenInClear allows sending the token to another machine without TLS.
	TokenInClear bool
}

// System returns a system without nodes. Starting and closing it does nothing to the cluster.
func (d Deployed) System() cluster.System {
	return cluster.System{
		Name: "deployed", Durability: "the replicas of the cluster", Linearizable: true,
		Start: func(context.Context, cluster.Spec) (cluster.Deployment, error) { return d, nil },
	}
}

// NewClient implements cluster.Deployment. It reads one key, so that a wrong address, table or token fails immediately.
func (d Deployed) NewClient(ctx context.Context) (cluster.Client, error) {
	options := []client.Option{client.WithAuthToken(variable("CLUSTERKIT_TOKEN"))}
	if ca := variable("CLUSTERKIT_CA"); ca != "" {
		cert, key := variable("CLUSTERKIT_CERT"), variable("CLUSTERKIT_KEY")
		options = append(options, client.WithCertificates(ca, cert, key, ""))
	}
	if d.TokenInClear {
		options = append(options, client.WithInsecureToken())
	}
	c, err := dialTableAt(d.Addrs, d.Table, options)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := c.Get(ctx, "bench-probe"); err != nil {
		_ = c.Close() // The error of the read says more.
		const advice = "check -addr, -table, -token-in-clear and the CLUSTERKIT_ variables"
		return nil, fmt.Errorf("read table %q: %w: %s", d.Table, err, advice)
	}
	return c, nil
}

func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// Nodes implements cluster.Deployment.
func (Deployed) Nodes() []*cluster.Node { return nil }

// WaitSettled implements cluster.Deployment. The operator decides when the cluster is ready, so it does not wait.
func (Deployed) WaitSettled(context.Context) error { return nil }

// Close implements cluster.Deployment.
func (Deployed) Close() {}
