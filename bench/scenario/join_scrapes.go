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

// maxScrapeDuration limits the time between the readings of one scrape. A node that is read later has had more time to
// count, so its share would be too high in one interval, and too low in the next.
const maxScrapeDuration = scrapeInterval / 5

// scrape holds what the nodes' metrics say at one time.
type scrape struct {
	at   time.Time
	took time.Duration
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
			all = append(all, scrapeNodes(ctx, c.Running()))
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
	responses := make([]map[string]float64, len(nodes))
	var requests sync.WaitGroup
	for i, n := range nodes {
		requests.Go(func() { responses[i], _ = n.Metrics(ctx) }) // After an error, the response is nil.
	}
	requests.Wait()
	s.took = time.Since(s.at)
	for i, metrics := range responses {
		if metrics == nil {
			continue
		}
		s.served[nodes[i].ID] = metrics["clusterkit_table_requests_total"] - metrics["clusterkit_table_errors_total"]
		s.suspended = max(s.suspended, metrics["clusterkit_node_suspended"])
	}
	return s
}

// consistent omits the scrapes that were slow, or that lack a node that has responded before. The counters only grow,
// so the next scrape covers their requests. A node that has never responded is still starting, and has served nothing.
func (s scrapes) consistent() (kept scrapes) {
	responded := make(map[string]bool)
	for _, current := range s {
		for id := range current.served {
			responded[id] = true
		}
		if len(current.served) == len(responded) && current.took <= maxScrapeDuration {
			kept = append(kept, current)
		}
	}
	return kept
}

// shares returns a point for each interval with requests: its middle in seconds since origin, and the percentage of the
// requests that the node has served.
func (s scrapes) shares(nodeID string, origin time.Time) (points [][2]float64) {
	kept := s.consistent()
	for i := 1; i < len(kept); i++ {
		from, to := kept[i-1], kept[i]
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
