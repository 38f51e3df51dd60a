//go:build unix

package http

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// twoCopies returns the report of a cluster with two running copies.
func twoCopies() tableapi.TableReport {
	report := tableapi.NewTableReport()
	report.Copies = []tableapi.CopyStats{
		{Partition: "partition-1", Node: "node-3", BytesLeft: 300 << 20, BytesPerSecond: 2 << 20, SecondsLeft: 180},
		{Partition: "partition-2", Node: "node-3", BytesLeft: 20 << 20, SecondsLeft: -1, FallingBehind: true},
	}
	return report
}

func TestPage_ShowsDamageAndCopies(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 16)
	f.commit(reportDamage("node-2", true))
	pageURL, _ := serveDashboard(t, withTables(newTestHandler(f), twoCopies))
	page := browser.open(pageURL)
	page.await(shows("#problems", "node-2 has damaged data in partition-0"))
	page.await(`document.querySelector("#grid .p").title.includes("damaged")`)
	page.await(shows("#copies", "partition-1 node-3 about 300 MiB"))
	page.await(shows("#copies", "about 3 min"))
	page.await(shows("#copies", "falling behind"))
	f.commit(reportDamage("node-2", false))
	page.await(shows("#log", "finished a repair on node-2") + " && !" + shows("#problems", "damaged"))
}
