package node_test

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/status/lifecycle"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	ownNameWarning = `level=WARN msg="node cannot resolve its own name"`
	serviceAdvice  = "publishNotReadyAddresses"
)

// podNetwork is the network of a pod in a StatefulSet. The name app-1 stands for 10.0.0.1 while it is published.
type podNetwork struct {
	clusterkit.Network
	isPublished func(name string) bool
}

func (n podNetwork) LookupHost(_ context.Context, host string) ([]netip.Addr, error) {
	number, isName := strings.CutPrefix(host, "app-")
	switch {
	case !isName:
		return []netip.Addr{netip.MustParseAddr(host)}, nil
	case !n.isPublished(host):
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return []netip.Addr{netip.MustParseAddr("10.0.0." + number)}, nil
}

func (n podNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr)
	ips, err := n.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	return n.Network.DialContext(ctx, net.JoinHostPort(ips[0].String(), port))
}

func (n podNetwork) Listen(addr string) (net.Listener, error) {
	host, _, _ := net.SplitHostPort(addr)
	if _, err := n.LookupHost(context.Background(), host); err != nil {
		return nil, err
	}
	return n.Network.Listen(addr)
}

// asPod configures a node as the manifests do: only InitialMembers has names.
func asPod(isPublished func(name string) bool) change {
	return func(o *clusterkit.Options) {
		o.Bootstrap, o.JoinAddr = false, ""
		o.InitialMembers = []string{"node-1=app-1:8080", "node-2=app-2:8080"}
		o.Network = podNetwork{o.Network, isPublished}
	}
}

func whyNotReady(n *Node) string { return lifecycle.DescribeFailures(n.Readiness.Ready()) }

func TestOwnName_NewNodeExplainsUntilItResolves(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		var isPublished atomic.Bool
		pod := asPod(func(name string) bool { return name != "app-1" || isPublished.Load() })
		first, log := c.startRecorded(0, pod)
		if got := log.String(); !strings.Contains(got, ownNameWarning) || !strings.Contains(got, serviceAdvice) {
			t.Errorf("Start has returned without the advice:\n%s", got)
		}
		time.Sleep(time.Hour)
		log.expect(t, 1, ownNameWarning)
		got := whyNotReady(first)
		if !strings.Contains(got, "own name app-1 does not resolve") || !strings.Contains(got, serviceAdvice) {
			t.Errorf("got the readiness %q, want the name and the advice", got)
		}

		isPublished.Store(true)
		time.Sleep(5 * time.Second)
		if got := whyNotReady(first); got == "" || strings.Contains(got, serviceAdvice) {
			t.Errorf("got the readiness %q, want only a wait for the second node", got)
		}
		awaitReady(t, c.start(1, pod))
	})
}

// A restarted node has its cluster ID, so no join fails. It only finds no quorum.
func TestOwnName_RestartedNodeExplains(t *testing.T) {
	for name, resolves := range map[string]bool{"published": true, "not published": false} {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				nodes := c.form(3)
				awaitReady(t, nodes[2])
				c.Kill(0, 1, 2)
				restarted, log := c.startRecorded(0, asPod(func(string) bool { return resolves }))
				time.Sleep(time.Minute)
				if got := whyNotReady(restarted); got == "" || strings.Contains(got, serviceAdvice) == resolves {
					t.Errorf("got the readiness %q, want the advice only if the name does not resolve", got)
				}
				if strings.Contains(log.String(), ownNameWarning) == resolves {
					t.Errorf("want a warning only if the name does not resolve:\n%s", log)
				}
			})
		})
	}
}

func TestOwnName_AdvertisedAddressesCount(t *testing.T) {
	for option, test := range map[string]struct {
		setName change
		want    string
	}{
		"RaftAddr":   {func(o *clusterkit.Options) { o.RaftAddr = "app-1:9001" }, ownNameWarning},
		"GossipAddr": {func(o *clusterkit.Options) { o.GossipAddr = "app-1:10001" }, ownNameWarning},
		// This node joins, but no probe can reach it.
		"HTTPAddr": {func(o *clusterkit.Options) { o.HTTPAddr = "app-1:8080" }, "HTTPAddr does not resolve yet"},
	} {
		t.Run(option, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				_, log := c.startRecorded(0, test.setName, func(o *clusterkit.Options) {
					o.Network = podNetwork{o.Network, func(string) bool { return false }}
				})
				log.expect(t, 1, test.want)
				if !strings.Contains(log.String(), serviceAdvice) {
					t.Errorf("the log lacks the advice:\n%s", log)
				}
			})
		})
	}
}

// slowDNS is a podNetwork whose resolver needs three seconds for each name.
type slowDNS struct{ podNetwork }

func (n slowDNS) LookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	if strings.HasPrefix(host, "app-") && !wakeup.Sleep(ctx, 3*time.Second) {
		return nil, &net.DNSError{Err: "i/o timeout", Name: host, IsTimeout: true}
	}
	return n.podNetwork.LookupHost(ctx, host)
}

func TestOwnName_SlowAnswerIsNoMissingName(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		pod := asPod(func(string) bool { return true })
		first, log := c.startRecorded(0, pod, func(o *clusterkit.Options) {
			o.Network = slowDNS{o.Network.(podNetwork)}
		})
		time.Sleep(time.Minute)
		log.expect(t, 0, ownNameWarning)
		if got := whyNotReady(first); got == "" || strings.Contains(got, "own name") {
			t.Errorf("got the readiness %q, want only a wait for the second node", got)
		}
	})
}

// Behind NAT, a node's name may resolve only for the others.
func TestOwnName_MemberDoesNotWarn(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.add()
		second, log := c.startRecorded(1, asPod(func(name string) bool { return name != "app-2" }))
		awaitReady(t, second)
		time.Sleep(time.Minute)
		log.expect(t, 0, serviceAdvice)
	})
}

// Kubernetes writes a pod's full name to its hosts file. The pod may then miss only the names of the others.
func TestJoin_ExplainsUnresolvedPeer(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		first, log := c.startRecorded(0, asPod(func(name string) bool { return name == "app-1" }))
		if got := whyNotReady(first); !strings.Contains(got, "app-2") || !strings.Contains(got, serviceAdvice) {
			t.Errorf("got the readiness %q, want the peer's name and the advice", got)
		}
		log.expect(t, 0, ownNameWarning)
	})
}
