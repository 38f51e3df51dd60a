package adminclient

// A node holds a request for an offline partition until its own timeout, because the partition may come back. Every
// other node would do the same, so the attempts of one request could take minutes. A Batch therefore watches the
// cluster's status while a request is slow, and gives up once an outage has lasted longer than a failover does.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// outageCheckInterval is how long a request waits before each look at the status.
	outageCheckInterval = 2 * time.Second
	// outageTimeout is how long a request waits for an outage to end. An election takes a few seconds at most.
	outageTimeout = 10 * time.Second
)

// awaitOutage returns an error that describes an outage, once that has lasted for outageTimeout. It returns nil when
// ctx is done.
func (c *Batch) awaitOutage(ctx context.Context) error {
	var since time.Time // zero while the cluster works
	for wakeup.Sleep(ctx, outageCheckInterval) {
		switch outage := c.findOutage(ctx); {
		case outage == nil || ctx.Err() != nil:
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= outageTimeout:
			return fmt.Errorf(`%w: see "clusterkit status" for the cause and the fix`, outage)
		}
	}
	return nil
}

// findOutage returns an error if partitions are offline, or if the cluster has no quorum. A node without a quorum may
// merely be cut off, so any node that has one decides. The result is nil if no node responds.
func (c *Batch) findOutage(ctx context.Context) (outage error) {
	client := c.Client
	for _, client.Addr = range slices.Concat([]Address{c.Addr}, c.OtherAddrs) {
		var status httpjson.Status
		if err := client.Get(ctx, "status", nil, &status); err != nil || status.ID == "" {
			continue
		}
		if !status.Has(topology.ProblemNoQuorum) {
			return checkOffline(status.Health)
		}
		outage = errors.New("no node that responds has a quorum")
	}
	return outage
}

// checkOffline returns an error that counts the offline partitions, or nil if there are none.
func checkOffline(health topology.Health) error {
	var offline []string
	for _, problem := range health.Find(topology.ProblemOffline) {
		offline = append(offline, problem.Subject.Partitions...)
	}
	switch len(offline) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("%s is offline", offline[0])
	}
	return fmt.Errorf("%d partitions are offline", len(offline))
}
