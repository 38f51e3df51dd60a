package scenario

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

var replaceCommand = controlCommand("replace", "replace every node of a cluster that holds data, under writes",
	func(flags command.Flags) *int { return flags.Int("mb", 1000, "size of the data in MB") },
	measureReplacement)

func measureReplacement(ctx context.Context, t *command.Trial, megabytes int) error {
	c := t.Cluster
	const valueSize = 64 << 10
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	var acknowledged check.Acknowledged
	var ready atomic.Pointer[[]*cluster.Node] // excludes a node that is still starting
	ready.Store(new(c.Running()))
	set := func(ctx context.Context, key, value string) error {
		// Another program may take over the port of a node that has left.
		return system.HTTPClient(cluster.Running(*ready.Load())).Set(ctx, key, value)
	}
	t.Logf("writing %d MB", megabytes)
	random := make([]byte, 1<<20)
	_, _ = rand.Read(random) // never fails
	text := base64.StdEncoding.EncodeToString(random)
	err := workload.ForEach(ctx, 48, megabytes<<20/valueSize, func(ctx context.Context, i int) error {
		offset := i * 7919 % (len(text) - valueSize)
		return acknowledged.Write(ctx, set, "data-"+strconv.Itoa(i), text[offset:offset+valueSize])
	})
	if err != nil {
		return err
	}
	config := workload.Config{Workers: 4, Pause: 5 * time.Millisecond, Keys: workload.Unique("key-")}
	load := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		return acknowledged.Write(ctx, set, op.Key, "v")
	})
	defer load.Stop()
	for _, old := range c.Nodes() {
		t.Logf("replacing %s", old.ID)
		if err := replaceNode(ctx, c, old); err != nil {
			return fmt.Errorf("replace %s: %w", old.ID, err)
		}
		ready.Store(new(c.Running()))
	}
	if err := c.WaitSettled(ctx); err != nil {
		return err
	}
	writes := load.Stop()
	t.AddCost("replacement", "s", writes.To.Sub(writes.From).Seconds())
	t.AddLimited("longest write", "ms", 250, writes.Percentile(100).Seconds()*1000)
	t.Check("every write succeeded, with retries", writes.Err())
	t.Check("no lost writes", acknowledged.Verify(ctx, system.HTTPClient(c.Running())))
	return nil
}

// replaceNode tells a node to leave, and starts a new node when the old one has exited.
func replaceNode(ctx context.Context, c *cluster.Cluster, old *cluster.Node) error {
	if err := c.Post(ctx, "/nodes/"+old.ID+"/leave", nil); err != nil {
		return err
	}
	exitErr := old.WaitExit(ctx)
	n, err := c.StartNode(ctx)
	if err := errors.Join(exitErr, err); err != nil {
		return err
	}
	return errors.Join(n.WaitReady(ctx), os.RemoveAll(old.DataPath()))
}
