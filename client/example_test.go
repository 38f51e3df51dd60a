package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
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
		client.WithService("kv"),              // requests go to the address of this service
		client.WithReadPolicy(client.ReadAny), // reads go round-robin to the in-sync replicas
		client.WithConnections(256),           // about the number of concurrent requests
	)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	routes, err := c.Ready(context.Background())
	fmt.Println(len(routes.Nodes), "nodes", err)
	// Output: 3 nodes <nil>
}

func ExampleClient_Do() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed}, client.WithService("kv"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	err = c.Do(context.Background(), client.Request{Key: "user:123", Write: true},
		func(_ context.Context, t client.Target) error {
			fmt.Println("write to", t.Node, "at", t.Addr, "under epoch", t.Epoch)
			return nil
		})
	fmt.Println(err)
	// Output:
	// write to a at kv-a under epoch 2
	// <nil>
}

// The error of each attempt tells Do whether and where to retry.
func ExampleClient_Do_outcomes() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	results := []error{
		client.Redirect("b"),                                // Do retries on b immediately
		client.Retryable(errors.New("too busy")),            // no effect, so a retry is safe
		client.Permanent(errors.New("the key is too long")), // Do returns this error
	}
	err = c.Do(context.Background(), client.Request{Key: "user:123", Write: true},
		func(_ context.Context, t client.Target) error {
			result := results[t.Attempt-1]
			fmt.Printf("%s: %v\n", t.Node, result)
			return result
		})
	fmt.Println("Do:", err)
	// Output:
	// a: client: the node is not the primary: try b
	// b: too busy
	// a: the key is too long
	// Do: the key is too long
}

// A write whose response was lost may have taken effect. Do retries it only if it is idempotent.
func ExampleRequest() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	loseFirstResponse := func(_ context.Context, t client.Target) error {
		if t.Attempt == 1 {
			return errors.New("connection reset")
		}
		return nil
	}
	err = c.Do(context.Background(), client.Request{Key: "balance", Write: true}, loseFirstResponse)
	fmt.Println(errors.Is(err, client.ErrUnknown))
	err = c.Do(context.Background(), client.Request{Key: "name", Write: true, Idempotent: true},
		loseFirstResponse)
	fmt.Println(err)
	// Output:
	// true
	// <nil>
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

// The HTTP client keeps its connections to the nodes open between requests.
func ExampleClient_HTTP() {
	seed, stop := exampleCluster()
	defer stop()
	c, err := client.New([]string{seed})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	err = c.Do(context.Background(), client.Request{Key: "user:123"},
		func(ctx context.Context, t client.Target) error {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+t.Addr+"/cluster", nil)
			if err != nil {
				return client.Permanent(err)
			}
			resp, err := c.HTTP().Do(req)
			if err != nil {
				return err
			}
			fmt.Println(resp.StatusCode)
			return resp.Body.Close()
		})
	fmt.Println(err)
	// Output:
	// 200
	// <nil>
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
