package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/examples/sqlite/internal/workload"
	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// cluster is a group of ledger processes on this machine.
type cluster struct {
	binary, dir string
	http        *http.Client

	mu    sync.Mutex
	nodes []*node
}

func newCluster(binary, dir string) *cluster {
	transport := &http.Transport{MaxIdleConnsPerHost: 16}
	return &cluster{binary: binary, dir: dir, http: &http.Client{Transport: transport, Timeout: 10 * time.Second}}
}

func (c *cluster) members() []*node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

func (c *cluster) close() {
	for _, n := range c.members() {
		n.close()
	}
}

// add starts new nodes, and waits until each has its share of the replicas.
func (c *cluster) add(count int) error {
	for range count {
		port, err := freePort()
		if err != nil {
			return err
		}
		c.mu.Lock()
		n := &node{id: fmt.Sprint("node-", len(c.nodes)+1), binary: c.binary, dir: c.dir, port: port}
		if len(c.nodes) > 0 {
			n.join = loopback(c.nodes[0].port)
		}
		c.nodes = append(c.nodes, n)
		c.mu.Unlock()
		if err := n.start(); err != nil {
			return err
		}
		if err := workload.Retry(func() error { return c.get(n, "/ready", new(any)) }); err != nil {
			return err
		}
	}
	return c.awaitHealthy()
}

func (c *cluster) killAndRestartAll() error {
	for _, n := range c.members() {
		if err := n.stop(syscall.SIGKILL); err != nil {
			return err
		}
	}
	for _, n := range c.members() {
		if err := n.start(); err != nil {
			return err
		}
	}
	return c.awaitHealthy()
}

func (c *cluster) awaitHealthy() error { return workload.Retry(c.checkHealthy) }

// checkHealthy checks that every node is ready, and sees all replicas in sync and evenly spread.
func (c *cluster) checkHealthy() error {
	nodes := c.members()
	for _, n := range nodes {
		var document api.Document
		if err := c.get(n, "/ready", new(any)); err != nil {
			return err
		}
		if err := c.get(n, "/cluster", &document); err != nil {
			return err
		}
		var holders []string // has one element for each replica
		for _, p := range document.Cluster.PartitionMap.Partitions {
			if p.State != string(topology.StateHealthy) {
				return fmt.Errorf("%s reports that %s is %s", n.id, p.ID, p.State)
			}
			holders = append(append(holders, p.PrimaryNode), p.ReplicaNodes...)
		}
		share := len(holders) / len(nodes)
		if own := len(slices.DeleteFunc(holders, func(id string) bool { return id != n.id })); own < share {
			return fmt.Errorf("%s has %d replicas, want at least %d", n.id, own, share)
		}
	}
	return nil
}

// get decodes a document of a node's ClusterKit HTTP API.
func (c *cluster) get(n *node, path string, document any) error {
	response, err := c.http.Get("http://" + loopback(n.port) + path)
	if err != nil {
		return err
	}
	return decode(response, document, http.StatusOK)
}

// send passes a change to a random node, which may be stopped.
func (c *cluster) send(
	ctx context.Context, tenant, idempotencyKey string, change ledger.Change,
) (result ledger.Result, err error) {
	nodes := c.members()
	address := loopback(nodes[rand.IntN(len(nodes))].port + ledgerOffset) //#nosec G404 -- any node will do
	method := http.MethodPut
	if change.Delete {
		method = http.MethodDelete
	}
	target := fmt.Sprintf("http://%s/%s/entries/%s?amount=%d", address, tenant, change.ID, change.Amount)
	request, err := http.NewRequestWithContext(ctx, method, target, nil)
	if err != nil {
		return result, err
	}
	request.Header.Set("Idempotency-Key", idempotencyKey)
	response, err := c.http.Do(request)
	if err != nil {
		return result, err
	}
	if response.StatusCode == http.StatusGone {
		return result, errors.Join(replica.ErrAlreadyApplied, response.Body.Close())
	}
	err = decode(response, &result, http.StatusOK, http.StatusNotFound, http.StatusConflict)
	return result, err
}

// decode reads and closes the body of a response, which must have one of the statuses.
func decode(response *http.Response, document any, statuses ...int) error {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if !slices.Contains(statuses, response.StatusCode) {
		return fmt.Errorf("%s: %s: %s", response.Request.URL, response.Status, body)
	}
	return json.Unmarshal(body, document)
}

// compareReplicas compares the database file of every replica with the acknowledged entries, and counts the files.
func (c *cluster) compareReplicas(acknowledged map[string]workload.Amounts) (databases int, err error) {
	if err := c.checkHealthy(); err != nil {
		return 0, err
	}
	routes, err := c.routes()
	if err != nil {
		return 0, err
	}
	for _, p := range routes.Partitions {
		tenants := make(map[string]workload.Amounts)
		for tenant, amounts := range acknowledged {
			if routes.Locate(tenant).Index == p.Index {
				tenants[tenant] = amounts
			}
		}
		if p.Primary == nil {
			return 0, fmt.Errorf("%s has no primary", p.ID)
		}
		replicas := make(map[string]workload.Accounts)
		for _, holder := range append([]*client.Node{p.Primary}, p.Replicas...) {
			if replicas[holder.ID], err = c.readReplica(holder.ID, p.Index); err != nil {
				return 0, fmt.Errorf("read %s on %s: %w", p.ID, holder.ID, err)
			}
		}
		if err := workload.Compare(tenants, replicas); err != nil {
			return 0, fmt.Errorf("%s: %w", p.ID, err)
		}
		databases += len(replicas)
	}
	return databases, nil
}

func (c *cluster) routes() (*client.Routes, error) {
	router, err := client.New([]string{loopback(c.members()[0].port)})
	if err != nil {
		return nil, err
	}
	defer router.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return router.Ready(ctx)
}

// readReplica reads a replica's file directly, so that the result does not depend on ClusterKit's own checks.
func (c *cluster) readReplica(nodeID string, partition int) (workload.Accounts, error) {
	dir, err := workload.StateDir(filepath.Join(c.dir, "data-"+nodeID), partition)
	if err != nil {
		return nil, err
	}
	db, err := sql.Open("sqlite", "file:"+url.PathEscape(filepath.Join(dir, ledger.FileName))+"?mode=ro")
	if err != nil {
		return nil, err
	}
	defer db.Close()
	return workload.ReadAccounts(db)
}
