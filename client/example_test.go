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

// exampleCluster is a cluster of three nodes, whose first one leads.
func exampleCluster() (seed string, end func()) {
	c := fake(1, "a")
	return c.addr(), c.Close
}

func ExampleNew() {
	seed, end := exampleCluster()
	defer end()
	c, err := client.New([]string{seed}, // the HTTP address of any nodes
		client.WithService("kv"),              // requests go to this service of theirs
		client.WithReadPolicy(client.ReadAny), // reads go to the in-sync replicas in turn
		client.WithConnections(256),           // about the number of concurrent requests
	)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	m, err := c.Ready(context.Background())
	fmt.Println(len(m.Nodes), "nodes", err)
	// Output: 3 nodes <nil>
}

func ExampleClient_Do() {
	seed, end := exampleCluster()
	defer end()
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

// An attempt says by its error what became of it, and Do goes on accordingly.
func ExampleClient_Do_outcomes() {
	seed, end := exampleCluster()
	defer end()
	c, err := client.New([]string{seed})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	answers := []error{
		client.NotPrimary("b"),                          // the node knows a better one: it is asked at once
		client.NotDone(errors.New("too busy")),          // nothing happened: another attempt is safe
		client.Final(errors.New("the key is too long")), // an answer: no other attempt is made
	}
	err = c.Do(context.Background(), client.Request{Key: "user:123", Write: true},
		func(_ context.Context, t client.Target) error {
			answer := answers[t.Attempt-1]
			fmt.Printf("%s: %v\n", t.Node, answer)
			return answer
		})
	fmt.Println("Do:", err)
	// Output:
	// a: client: the node is not the primary: ask b
	// b: too busy
	// a: the key is too long
	// Do: the key is too long
}

// A write whose answer was lost may have been done. Do repeats it only if that
// does no harm.
func ExampleRequest() {
	seed, end := exampleCluster()
	defer end()
	c, err := client.New([]string{seed})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	lost := func(_ context.Context, t client.Target) error {
		if t.Attempt == 1 {
			return errors.New("connection reset")
		}
		return nil
	}
	err = c.Do(context.Background(), client.Request{Key: "balance", Write: true}, lost)
	fmt.Println(errors.Is(err, client.ErrUnknown))
	err = c.Do(context.Background(), client.Request{Key: "name", Write: true, Idempotent: true}, lost)
	fmt.Println(err)
	// Output:
	// true
	// <nil>
}

func ExampleClient_Ready() {
	seed, end := exampleCluster()
	defer end()
	c, err := client.New([]string{seed}, client.WithService("kv"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	m, err := c.Ready(ctx)
	if err != nil {
		log.Fatal(err) // says what each node answered
	}
	p := m.Locate("user:123")
	fmt.Println(p.ID, "is led by", p.Primary.ID)
	for _, r := range p.Replicas {
		fmt.Println("and is in-sync at", r.ID, r.Addr)
	}
	// Output:
	// partition-0 is led by a
	// and is in-sync at b kv-b
	// and is in-sync at c kv-c
}

// HTTP has keep-alive connections to every node.
func ExampleClient_HTTP() {
	seed, end := exampleCluster()
	defer end()
	c, err := client.New([]string{seed})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	err = c.Do(context.Background(), client.Request{Key: "user:123"},
		func(ctx context.Context, t client.Target) error {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+t.Addr+"/cluster", nil)
			if err != nil {
				return client.Final(err)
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
	cluster := model(1, "a")
	server := httptest.NewTLSServer(cluster.handler())
	defer server.Close()
	cluster.token = "secret"

	authorities := x509.NewCertPool()
	authorities.AddCert(server.Certificate())
	c, err := client.New([]string{server.Listener.Addr().String()},
		client.WithTLS(&tls.Config{RootCAs: authorities}), client.WithAuthToken("secret"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	_, err = c.Ready(context.Background())
	fmt.Println(err)
	// Output: <nil>
}
