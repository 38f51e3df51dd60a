// Command tour is the program behind run.sh. It adds, restarts and kills ledger processes under load, and then compares
// the rows in their database files with each other and with the acknowledged changes. It fails on any difference.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/internal/workload"
)

func main() {
	log.SetFlags(0)
	binary := flag.String("binary", "", "absolute path of the ledger service")
	dir := flag.String("dir", "", "absolute path of an existing directory for the nodes' data and logs")
	nodes := flag.Int("nodes", 3, "number of nodes at the start; two more join")
	changes := flag.Int("changes", 1000, "number of changes to await after each step")
	flag.Parse()
	if *binary == "" || *dir == "" || *nodes < 3 || *changes < 1 {
		log.Fatal("invalid arguments: pass -binary and -dir, 3 or more nodes, and 1 or more changes")
	}

	c := newCluster(*binary, *dir)
	interrupted, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(interrupted, func() {
		c.close()
		log.Fatal("interrupted")
	})
	err := tour(c, *nodes, *changes)
	c.close()
	if err != nil {
		log.Fatalf("FAILED: %v", err)
	}
}

func tour(c *cluster, nodes, changes int) error {
	began := time.Now()
	say := func(format string, arguments ...any) {
		fmt.Printf("%5.1fs  %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, arguments...))
	}
	if err := c.add(nodes); err != nil {
		return err
	}
	load := workload.Start(c.send)
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{fmt.Sprintf("%d nodes have started", nodes), func() error { return nil }},
		{"2 nodes have joined", func() error { return c.add(2) }},
		{"each node has restarted", func() error { return restartEach(c, syscall.SIGTERM, load, changes) }},
		{"each node was killed in turn", func() error { return restartEach(c, syscall.SIGKILL, load, changes) }},
		{"all nodes were killed together", c.killAndRestartAll},
	} {
		if err := step.run(); err != nil {
			return err
		}
		if err := load.Await(changes); err != nil {
			return err
		}
		say("%-32s %7d changes acknowledged", step.name, load.Acknowledged())
	}
	acknowledged, err := load.Stop()
	if err != nil {
		return err
	}
	say("every result was correct; %d changes took effect and lost their result", load.WithoutResult())

	// A follower applies a command shortly after the primary has acknowledged it. A real difference stays.
	var databases int
	err = workload.Retry(func() (err error) {
		databases, err = c.compareReplicas(acknowledged)
		return err
	})
	if err != nil {
		return err
	}
	entries := 0
	for _, amounts := range acknowledged {
		entries += len(amounts)
	}
	say("all %d databases have exactly the acknowledged rows: %d entries of %d tenants",
		databases, entries, len(acknowledged))
	return nil
}

// restartEach ends one node after the other with a signal, and starts it again after it has missed some changes.
func restartEach(c *cluster, signal syscall.Signal, load *workload.Load, changes int) error {
	for _, n := range c.members() {
		if err := n.stop(signal); err != nil {
			return err
		}
		if err := errors.Join(load.Await(changes/10+1), n.start()); err != nil {
			return err
		}
		if err := c.awaitHealthy(); err != nil {
			return err
		}
	}
	return nil
}
