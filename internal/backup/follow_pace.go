package backup

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// pacedBytes is the size of the changes that should gather between two rounds at most. It is about one response,
	// and far less than the nodes keep in memory.
	pacedBytes = 4 << 20
	// minRoundInterval limits the syncs of the archive, and the requests to the nodes.
	minRoundInterval = 50 * time.Millisecond
)

// pace shortens the pause between two rounds while the cluster takes many writes. At 40 MB a second, a pause of one
// second would make each node move entries to its disk, and read them back. The zero value has seen no round.
type pace struct {
	// bytes is the size of the changes after the last round before a pause, which has started at since.
	bytes int
	since time.Time
}

// add counts the pages of a round.
func (p *pace) add(pages []tablebackup.Page) {
	for _, page := range pages {
		p.bytes += len(page.Entries)
	}
}

// nextInterval takes the start of a round that has left no backlog, and returns the time until the next start.
func (p *pace) nextInterval(started time.Time) time.Duration {
	bytes, elapsed := p.bytes, started.Sub(p.since)
	*p = pace{since: started}
	interval := float64(elapsed) * pacedBytes / float64(max(bytes, 1))
	return max(time.Duration(min(interval, float64(roundInterval))), minRoundInterval)
}
