package watch

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// feedConsumer is the watch of a subscription in a model whose entry i has the revision i.
type feedConsumer struct {
	subscription
	// position is the index up to which the consumer has checked the changes.
	position uint64
}

func (c *feedConsumer) check(t *rapid.T, log []protocol.Record) {
	through := c.subscription.position().Index
	var want, got []uint64
	for _, change := range log[c.position:through] {
		if strings.HasPrefix(change.Name, c.prefix) {
			want = append(want, change.Revision)
		}
	}
	changes, _ := c.take()
	for _, change := range changes {
		got = append(got, change.Revision)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("prefix %q got the changes %v in (%d, %d], want %v", c.prefix, got, c.position, through, want)
	}
	c.position = through
}

func TestFeed_GivesEachSubscriberExactlyItsChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const entries, entriesPerEpoch = 60, 25
		at := func(index uint64) replog.Position {
			return replog.Position{Epoch: 1 + index/entriesPerEpoch, Index: index}
		}
		names := rapid.StringMatching("[ab]{0,3}")
		var log []protocol.Record
		for i := range uint64(entries) {
			value := make([]byte, rapid.SampledFrom([]int{0, SmallBatchBytes / 4}).Draw(t, "size"))
			log = append(log, protocol.Record{Name: names.Draw(t, "name"), Revision: i + 1, Value: value})
		}
		f := newFeed(nil, feedKey{})
		var consumers []*feedConsumer
		var request *protocol.Request
		t.Repeat(map[string]func(*rapid.T){
			"join": func(t *rapid.T) {
				c := &feedConsumer{position: rapid.Uint64Range(0, entries).Draw(t, "position")}
				c.prefix = names.Draw(t, "prefix")
				c.ownPosition = at(c.position)
				c.revision = c.position
				c.ready = make(chan int, 1000)
				consumers = append(consumers, c)
				f.add(&c.subscription)
			},
			"leave": func(t *rapid.T) {
				if i := rapid.IntRange(0, 9).Draw(t, "consumer"); i < len(consumers) && consumers[i].feed != nil {
					f.remove(&consumers[i].subscription)
				}
			},
			"take": func(t *rapid.T) {
				if i := rapid.IntRange(0, 9).Draw(t, "consumer"); i < len(consumers) {
					consumers[i].check(t, log)
				}
			},
			"poll": func(*rapid.T) {
				if f.changed && f.subscribers > 0 {
					request = new(f.rebuildRequest())
				}
			},
			"respond": func(t *rapid.T) {
				if request == nil {
					return
				}
				through := min(f.position.Index+rapid.Uint64Range(0, 10).Draw(t, "entries"), entries)
				changes := slices.DeleteFunc(slices.Clone(log[f.position.Index:through]), func(r protocol.Record) bool {
					return !strings.HasPrefix(r.Name, request.Range.Prefix) || !request.Filter.Matches([]byte(r.Name))
				})
				f.distribute(changes, at(through), request.Filter.Lengths)
			},
		})
		for _, c := range consumers {
			if c.size > SmallBatchBytes {
				t.Fatalf("a subscriber holds %d bytes", c.size)
			}
			c.check(t, log)
		}
	})
}

func TestFeed_DropsSubscriberWhoseEntriesMayBeLost(t *testing.T) {
	f := newFeed(nil, feedKey{})
	early := &subscription{ownPosition: replog.Position{Epoch: 1, Index: 5}, ready: make(chan int, 1)}
	late := &subscription{ownPosition: replog.Position{Epoch: 1, Index: 9}, ready: make(chan int, 1)}
	f.add(early)
	f.add(late)
	f.distribute(nil, replog.Position{Epoch: 2, Index: 12}, f.rebuildRequest().Filter.Lengths)
	if early.position().Index != 12 || late.feed != nil || late.position().Index != 9 {
		t.Errorf("got the positions %v and %v, want 12 in the feed and 9 outside", early.position(), late.position())
	}
}
