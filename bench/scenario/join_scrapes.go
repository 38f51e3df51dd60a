package scenario

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// scrapeInterval holds 500 requests at the default rate, so chance moves a node's share by about two percentage points.
// It is far shorter than a suspension.
const scrapeInterval = 500 * time.Millisecond

// scrape holds what the nodes' metrics say at one time.
type scrape struct {
	at time.Time
	// served counts the successful requests to tables, by node ID. It lacks the nodes that did not respond.
	served map[string]float64
	// suspended is the highest number of suspended nodes that any node reports.
	suspended float64
}

// scrapes is ordered by time.
type scrapes []scrape

// startScraping reads the metrics of all nodes, including later ones, until the first call of stop.
func startScraping(ctx context.Context, c *cluster.Cluster) (stop func() scrapes) {
	ctx, cancel := context.WithCancel(ctx)
	var (
		scraper sync.WaitGroup
		all     scrapes
	)
	scraper.Go(func() {
		for cluster.Sleep(ctx, scrapeInterval) == nil {
			all = all.add(scrapeNodes(ctx, c.Running()))
		}
	})
	return func() scrapes {
		cancel()
		scraper.Wait()
		return all
	}
}

func scrapeNodes(ctx context.Context, nodes []*cluster.Node) scrape {
	s := scrape{at: time.Now(), served: make(map[string]float64)}
	for _, n := range nodes {
		if metrics, err := n.Metrics(ctx); err == nil {
			s.served[n.ID] = metrics["clusterkit_table_requests_total"] - metrics["clusterkit_table_errors_total"]
			s.suspended = max(s.suspended, metrics["clusterkit_node_suspended"])
		}
	}
	return s
}

// add appends a scrape, unless it lacks a node that has responded before. The shares would then be unknown, so the next
// complete scrape covers both intervals. A node that has never responded is still starting, and has served nothing.
func (s scrapes) add(next scrape) scrapes {
	if len(s) > 0 {
		for id := range s[len(s)-1].served {
			if _, ok := next.served[id]; !ok {
				return s
			}
		}
	}
	return append(s, next)
}

// shares returns a point for each interval with requests: its middle in seconds since origin, and the percentage of the
// requests that the node has served.
func (s scrapes) shares(nodeID string, origin time.Time) (points [][2]float64) {
	for i := 1; i < len(s); i++ {
		from, to := s[i-1], s[i]
		var total float64
		for id, served := range to.served {
			total += served - from.served[id]
		}
		if total > 0 {
			middle := from.at.Add(to.at.Sub(from.at) / 2)
			share := 100 * (to.served[nodeID] - from.served[nodeID]) / total
			points = append(points, [2]float64{middle.Sub(origin).Seconds(), share})
		}
	}
	return points
}

// countSuspensions adds up the increases in the number of suspended nodes.
func (s scrapes) countSuspensions() (count float64) {
	var previous float64
	for _, current := range s {
		count += max(0, current.suspended-previous)
		previous = current.suspended
	}
	return count
}
