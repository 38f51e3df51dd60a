package protocol

import (
	"math"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// RecentInterval is how far RecentPosition precedes the end of the log, on the partition's clock.
const RecentInterval = 2 * time.Second

// RecentPosition returns the Request.After for an OpChanges that has no position yet. The primary starts with the
// changes of the last RecentInterval, as far as they belong to its epoch and are still in its log.
func RecentPosition() replog.Position {
	return replog.Position{Epoch: math.MaxUint64, Index: math.MaxUint64}
}
