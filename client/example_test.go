package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
)

// exampleCluster starts a fake cluster of the nodes a, b and c. Node a is the primary.
func exampleCluster() (seed string, stop func()) {
	c := startFakeCluster(1, "a")
	return c.addr(), c.Close
}

func ExampleNew() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed}, // the HTTP addresses of one or more nodes
		client.WithService("kv"), // requests go to the address of this service
	)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	routes, err := c.Ready(context.Background())
	fmt.Println(len(routes.Nodes), "nodes", err)
	// Output: 3 nodes <nil>
}

func ExampleClient_Transport() {
	cluster := startFakeCluster(1, "a")
	defer cluster.Close()
	owner := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "node a serves", r.URL)
	}))
	defer owner.Close()
	cluster.doc.Cluster.Nodes[0].Services["http"] = owner.Listener.Addr().String() // as ClusterKit.Run does

	c, err := client.New([]string{cluster.addr()})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	userOf := func(r *http.Request) string { return r.URL.Query().Get("user") }
	carts := &http.Client{Transport: c.Transport(userOf)}
	response, err := carts.Get("http://carts/items?user=alice")
	if err != nil {
		log.Fatal(err) // ErrUnavailable if the request has not run, ErrUnknown if it may have
	}
	defer response.Body.Close()
	_, _ = io.Copy(os.Stdout, response.Body)
	// Output: node a serves /items?user=alice
}

func ExampleClient_Ready() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed}, client.WithService("kv"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	routes, err := c.Ready(ctx)
	if err != nil {
		log.Fatal(err) // includes the last failure of each node
	}
	p := routes.Locate("user:123")
	fmt.Println(p.ID, "has the primary", p.Primary.ID)
	for _, r := range p.Replicas {
		fmt.Println("and the in-sync replica", r.ID, r.Addr)
	}
	// Output:
	// partition-0 has the primary a
	// and the in-sync replica b kv-b
	// and the in-sync replica c kv-c
}

// The HTTP client reaches a node of your choice.
func ExampleClient_HTTP() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	routes, err := c.Ready(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	response, err := c.HTTP().Get("http://" + routes.Node("b").HTTP + "/cluster")
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	fmt.Println(response.StatusCode)
	// Output: 200
}

func ExampleWithTLS() {
	cluster := newFakeCluster(1, "a")
	server := httptest.NewTLSServer(cluster.handler())
	defer server.Close()
	cluster.token = "secret"

	rootCAs := x509.NewCertPool()
	rootCAs.AddCert(server.Certificate())
	c, err := client.New([]string{server.Listener.Addr().String()},
		client.WithTLS(&tls.Config{RootCAs: rootCAs}), client.WithAuthToken("secret"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	_, err = c.Ready(context.Background())
	fmt.Println(err)
	// Output: <nil>
}

// A client behind a load balancer or a port mapping needs no option. ForwardAlways only saves it from
// trying the nodes' own addresses.
func ExampleWithForwarding() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed}, client.WithForwarding(client.ForwardAlways))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	routes, err := c.Ready(context.Background())
	fmt.Println(len(routes.Nodes), "nodes", err)
	// Output: 3 nodes <nil>
}

func ExampleWithSecret() {
	secret := authority.NewSecret() // what "clusterkit keys generate" prints
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{Secret: secret, AuthReads: true},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Stop()
	if err := errors.Join(node.Start(), node.WaitReady(context.Background())); err != nil {
		log.Fatal(err)
	}

	c, err := client.New([]string{node.Snapshot().Nodes[0].IP}, client.WithSecret(secret))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	routes, err := c.Ready(context.Background())
	fmt.Println(len(routes.Nodes), "node", err)
	// Output: 1 node <nil>
}
