package service

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// fourPartitions has all keys in partition 1.
type fourPartitions struct{ router.Routes }

func (fourPartitions) PartitionCount() int { return 4 }
func (fourPartitions) Locate(string) int   { return 1 }

func TestFitsRoutes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		op               protocol.Op
		key              string
		partition, count int
		want             bool
	}{
		"the partition of the key":      {protocol.OpQuery, "a", 1, 4, true},
		"another partition":             {protocol.OpQuery, "a", 3, 4, false},
		"an empty key in any partition": {protocol.OpQuery, "", 3, 4, true},
		"an unknown partition":          {protocol.OpQuery, "", 4, 4, false},
		"the sender has missed a split": {protocol.OpQuery, "", 1, 2, false},
		"this node has missed a split":  {protocol.OpQuery, "", 1, 8, false},
		"a method with an empty key":    {protocol.OpMethod, "", 3, 4, false},
	} {
		request := protocol.Request{
			Op: tc.op, Keys: []protocol.Key{{Name: tc.key}}, Partition: tc.partition, PartitionCount: tc.count,
		}
		if got := fitsRoutes(&request, fourPartitions{}); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
