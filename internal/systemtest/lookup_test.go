package systemtest

import (
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestWatch_ChangesPointIntoBothVersions(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	must(t, ck.Start())
	must(t, ck.WaitReady(t.Context()))

	var previous *clusterkit.Topology
	for update, err := range ck.Watch(t.Context(), 0) {
		must(t, err)
		if previous != nil && update.Before != previous {
			t.Errorf("the update starts at %+v, want the end of the previous one", update.Before)
		}
		for _, change := range update.Changes {
			var want *clusterkit.Partition // Version 0 has no partitions.
			if previous != nil {
				want = previous.Partitions[change.After.Index]
			}
			if change.Before != want || change.After != update.After.Partitions[change.After.Index] {
				t.Errorf("the change of %s has partitions of other versions", change.After.ID)
			}
		}
		if now := ck.Snapshot(); now.Version == update.After.Version && !reflect.DeepEqual(now, update.After) {
			t.Errorf("got %+v, want the snapshot %+v", update.After, now)
		}
		isFirst, isLast := previous == nil, update.After.Config.ReplicationFactor == 2
		if (isFirst || isLast) && len(update.Changes) != len(update.After.Partitions) {
			t.Errorf("%d of %d partitions have changed, want all", len(update.Changes), len(update.After.Partitions))
		}
		if isLast {
			return
		}
		if isFirst { // A new factor gives every partition a new version.
			must(t, ck.Admin().Configure(t.Context(), clusterkit.Settings{ReplicationFactor: 2}))
		}
		previous = update.After
	}
	t.Error("the watch has ended early")
}

// A program may call Watch for each long poll of a client. Such a call must not build every record again.
func TestWatch_SharesUnchangedRecordsWithSnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck, _ := newLoneNode(t, nil)
		must(t, ck.Start())
		must(t, ck.WaitReady(t.Context()))
		synctest.Wait()
		snapshot := ck.Snapshot()
		must(t, ck.CustomData().Set(t.Context(), "color", []byte("blue")))

		for update, err := range ck.Watch(t.Context(), snapshot.Version) {
			must(t, err)
			for _, version := range []*clusterkit.Topology{update.Before, update.After} {
				if !slices.Equal(version.Partitions, snapshot.Partitions) {
					t.Errorf("version %d has its own records of unchanged partitions", version.Version)
				}
			}
			return
		}
		t.Error("the watch has ended early")
	})
}
