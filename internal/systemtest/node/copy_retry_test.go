package node_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// TestCopy_ResumesAfterOutage checks that health shows failed copies throughout an outage of the application's
// storage, and that they succeed within 15 s of its end. With four nodes, no partition lacks a replica.
func TestCopy_ResumesAfterOutage(t *testing.T) {
	for _, size := range []int{3, 4} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) { testCopyResumesAfterOutage(t, c, size) })
		})
	}
}

func testCopyResumesAfterOutage(t *testing.T, c *cluster, size int) {
	first := c.form(size - 1)[0]
	outageEnd := time.Now().Add(150 * time.Second)
	c.setUp = func(node *Node) {
		node.OnTransition(func(_ context.Context, transition hooks.Transition) error {
			if transition.After == topology.RoleLearner && time.Now().Before(outageEnd) {
				return errors.New("the storage is unavailable")
			}
			return nil
		})
	}
	c.add()
	time.Sleep(90 * time.Second) // The node abandons a copy after a minute.
	for ; time.Now().Before(outageEnd); time.Sleep(time.Second) {
		if health := first.Health(); health.Status != public.Degraded || !health.Has(public.ProblemCopyFailed) {
			t.Fatalf("health %v before the end of the outage: %+v", time.Until(outageEnd), health)
		}
	}
	time.Sleep(15 * time.Second)
	if health := first.Health(); health.Status != public.Healthy {
		t.Errorf("health 15 s after the outage: %+v", health)
	}
}
