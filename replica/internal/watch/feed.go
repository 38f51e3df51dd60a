package watch

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// A prefix watch starts with one goroutine and one long poll for each partition. With thousands of those, renewing
// the polls and scanning the stacks cost more than the events. A watch that has caught up with a partition
// therefore subscribes to a feed, which makes one poll for many prefixes. A subscriber that the feed cannot serve
// goes back to its own polls. The synced and unsynced watchers of etcd work alike.

const (
	// MinWatchesForFeeds is the number of a set's watches from which they subscribe to feeds. A primary finds a
	// poll for one prefix in an index, but tests each change against each feed, so small clients use no feeds.
	MinWatchesForFeeds = 256
	// maxFeedSubscribers bounds the size of a feed's requests, and the cost of a change to its subscribers.
	maxFeedSubscribers = 1024
)

// feedKey identifies the feeds that a watch may subscribe to.
type feedKey struct {
	table    string
	shard    router.Shard
	keysOnly bool
	// grantedPrefix is the widest prefix around the watch that the client's role may read. A feed asks for the common
	// prefix of its subscribers. If watches under "eu/" and "us/" shared a feed, it would ask for the whole table, and
	// the node would deny that to a role that has only those two grants.
	grantedPrefix string
}

// feedSet holds the feeds of a Set. The zero value is empty.
type feedSet struct {
	// mu also guards all feeds and subscriptions.
	mu    sync.Mutex
	byKey map[feedKey][]*feed
}

// feed follows the changes to many prefixes in one partition. It runs until its last subscriber has left.
type feed struct {
	set *Set
	key feedKey

	subscribers int
	byPrefix    map[string][]*subscription
	// lengths counts the subscribers by the length of their prefix.
	lengths map[int]int
	// changed means that subscribers have joined or left since the request was built.
	changed bool
	// interrupt ends the poll in flight. It is nil unless that poll may wait for a change.
	interrupt context.CancelFunc

	// position is where the next poll starts. ahead are the polled subscribers that have a later position.
	position replog.Position
	ahead    []*subscription
}

// subscription is the place of one watch in a feed.
type subscription struct {
	prefix string
	// index identifies the subscription to its watch. It is sent to ready once between two calls of take, if there
	// are changes or an error, or if the subscription has ended. The channel must have room for that.
	index    int
	ready    chan<- int
	signaled bool

	// feed is nil when the subscription has ended. polled is true once the feed's request covers the prefix.
	feed   *feed
	polled bool
	// ownPosition is zero while the subscriber has the position of its feed.
	ownPosition replog.Position
	// revision separates the changes up to the subscriber's position from the later ones.
	revision uint64

	// changes follow changesAfter, and wait for the watch. size is the sum of their sizes.
	// Other subscriptions may share the elements.
	changes      []protocol.Record
	changesAfter replog.Position
	size         int
	// held is the reservation of the watch. It counts the changes until the watch has delivered them.
	held *policy.Reservation
	// err is an unreachableError, or nil.
	err error
}

// position returns the position up to which the subscriber has got all changes.
func (s *subscription) position() replog.Position {
	if s.ownPosition == (replog.Position{}) {
		return s.feed.position
	}
	return s.ownPosition
}

// takenPosition returns the position up to which the watch has taken all changes.
func (s *subscription) takenPosition() replog.Position {
	if len(s.changes) > 0 {
		return s.changesAfter
	}
	return s.position()
}

func (s *subscription) signal() {
	if !s.signaled {
		s.signaled = true
		s.ready <- s.index
	}
}

// take returns what the feed has for the watch. The caller holds feedSet.mu.
func (s *subscription) take() (changes []protocol.Record, err error) {
	changes, err = s.changes, s.err
	s.changes = nil
	s.size = 0
	s.err = nil
	s.signaled = false
	return changes, err
}

// subscribe adds a subscription with an ownPosition and a revision to a feed. It fails if the router is closed.
func (s *Set) subscribe(key feedKey, subscriber *subscription) error {
	feeds := &s.feeds
	feeds.mu.Lock()
	defer feeds.mu.Unlock()
	for _, f := range feeds.byKey[key] {
		if f.hasRoomFor(subscriber.prefix) {
			f.add(subscriber)
			return nil
		}
	}
	f := newFeed(s, key)
	if !s.router.Tasks().Go(f.run) {
		return s.router.Tasks().Err()
	}
	if feeds.byKey == nil {
		feeds.byKey = make(map[feedKey][]*feed)
	}
	feeds.byKey[key] = append(feeds.byKey[key], f)
	f.add(subscriber)
	return nil
}

func newFeed(set *Set, key feedKey) *feed {
	return &feed{set: set, key: key, byPrefix: make(map[string][]*subscription), lengths: make(map[int]int)}
}

func (f *feed) hasRoomFor(prefix string) bool {
	fitsFilter := f.lengths[len(prefix)] > 0 || len(f.lengths) < protocol.MaxFilterLengths
	return fitsFilter && f.subscribers < maxFeedSubscribers
}

func (f *feed) add(s *subscription) {
	s.feed = f
	f.subscribers++
	f.lengths[len(s.prefix)]++
	f.byPrefix[s.prefix] = append(f.byPrefix[s.prefix], s)
	f.changed = true
	f.interruptPoll()
}

// remove ends a subscription, which keeps its position and its changes.
func (f *feed) remove(s *subscription) {
	s.ownPosition = s.position()
	s.feed = nil
	s.signal()
	f.subscribers--
	f.lengths[len(s.prefix)]--
	if f.lengths[len(s.prefix)] == 0 {
		delete(f.lengths, len(s.prefix))
	}
	f.byPrefix[s.prefix] = slices.DeleteFunc(f.byPrefix[s.prefix], func(other *subscription) bool { return other == s })
	if len(f.byPrefix[s.prefix]) == 0 {
		delete(f.byPrefix, s.prefix)
	}
	f.changed = true
	if f.subscribers == 0 {
		f.interruptPoll()
	}
}

func (f *feed) interruptPoll() {
	if f.interrupt != nil {
		f.interrupt()
	}
}

// all returns the subscribers in a new slice.
func (f *feed) all() []*subscription {
	all := make([]*subscription, 0, f.subscribers)
	for _, subscribers := range f.byPrefix {
		all = append(all, subscribers...)
	}
	return all
}

// run polls while there are subscribers. It holds the mutex except during a poll.
func (f *feed) run() {
	feeds := &f.set.feeds
	feeds.mu.Lock()
	defer feeds.mu.Unlock()
	var request protocol.Request
	timeout := MinPrefixPollTimeout
	for f.subscribers > 0 {
		// A poll that does not wait is never interrupted, so the feed advances however many subscribers join.
		noWait := f.changed
		if f.changed {
			request = f.rebuildRequest()
		}
		request.After = f.position
		request.NoWait = noWait
		ctx, cancel := context.WithCancel(context.Background()) // Closing the router ends the poll.
		if !noWait {
			f.interrupt = cancel
		}
		var response protocol.Response
		feeds.mu.Unlock()
		err := f.set.poll(ctx, f.key.shard, &request, &response, timeout)
		slices.SortStableFunc(response.Records, compareChanges)
		feeds.mu.Lock()
		f.interrupt = nil
		if err == nil {
			timeout = nextPollTimeout(timeout, response.Position == f.position)
			f.distribute(response.Records, response.Position, request.Filter.Lengths)
		} else if ctx.Err() == nil {
			f.fail(err)
		}
		cancel()
	}
	feeds.byKey[f.key] = slices.DeleteFunc(feeds.byKey[f.key], func(other *feed) bool { return other == f })
	if len(feeds.byKey[f.key]) == 0 {
		delete(feeds.byKey, f.key)
	}
}

// rebuildRequest returns the request for the current subscribers, and moves the feed to their earliest position.
func (f *feed) rebuildRequest() protocol.Request {
	f.changed = false
	f.ahead = f.all()
	common, earliest := f.ahead[0].prefix, f.ahead[0].position()
	for _, s := range f.ahead {
		s.polled = true
		s.ownPosition = s.position()
		if s.ownPosition.Compare(earliest) < 0 {
			earliest = s.ownPosition
		}
		for !strings.HasPrefix(s.prefix, common) {
			common = common[:len(common)-1]
		}
	}
	f.position = earliest
	return protocol.Request{
		Op:     protocol.OpChanges,
		Range:  protocol.Range{Table: f.key.table, Prefix: common, KeysOnly: f.key.keysOnly},
		Filter: protocol.NewPrefixFilter(maps.Keys(f.byPrefix), len(f.byPrefix)),
	}
}

// fail reports an outage to the subscribers. Any other error ends their subscriptions, because it may not concern
// all of them. Their own polls show that.
func (f *feed) fail(err error) {
	for _, s := range f.all() {
		if isUnreachable(err) {
			s.err = cmp.Or(s.err, err)
			s.signal()
		} else {
			f.remove(s)
		}
	}
}

// distribute hands out the sorted changes between the feed's position and through, and advances the feed.
// The prefixes of the request have the given lengths.
func (f *feed) distribute(changes []protocol.Record, through replog.Position, lengths []int) {
	// The primary has checked only the feed's position. Another position is known to be in the same history if it
	// has the epoch of through. Otherwise a failover may have lost entries that the subscriber has seen.
	for _, s := range f.ahead {
		if s.feed != nil && s.ownPosition != f.position && s.ownPosition.Epoch != through.Epoch {
			f.remove(s)
		}
	}
	for prefix, matching := range f.match(changes, lengths) {
		for _, s := range offerAll(f.byPrefix[prefix], matching) {
			f.remove(s)
		}
	}
	f.position = through
	for _, s := range f.ahead {
		if s.feed != nil && s.ownPosition.Compare(through) <= 0 {
			s.ownPosition = replog.Position{}
		}
	}
	f.ahead = slices.DeleteFunc(f.ahead, func(s *subscription) bool {
		return s.feed == nil || s.ownPosition == replog.Position{}
	})
}

// match returns the changes of each prefix that has subscribers.
func (f *feed) match(changes []protocol.Record, lengths []int) map[string][]protocol.Record {
	matches := make(map[string][]protocol.Record)
	for _, change := range changes {
		for _, length := range lengths {
			if length > len(change.Name) {
				break
			}
			if prefix := change.Name[:length]; len(f.byPrefix[prefix]) > 0 {
				matches[prefix] = append(matches[prefix], change)
			}
		}
	}
	return matches
}

// offerAll gives each subscriber of one prefix the sorted changes that are new to it. It returns those that would then
// hold more than SmallBatchBytes, or more than their clients may. The watch reports that limit if its own poll reaches
// it too.
func offerAll(subscribers []*subscription, changes []protocol.Record) (full []*subscription) {
	// Subscribers that need the same changes share a copy. A slow consumer must not hold the whole response.
	var copied []protocol.Record
	for _, s := range subscribers {
		first := slices.IndexFunc(changes, func(change protocol.Record) bool { return change.Revision > s.revision })
		if !s.polled || first < 0 {
			continue
		}
		size := protocol.RecordsSize(changes[first:])
		if s.size+size > SmallBatchBytes || s.held.Grow(size) != nil {
			full = append(full, s)
			continue
		}
		if len(copied) != len(changes)-first {
			copied = slices.Clip(slices.Clone(changes[first:]))
			for i := range copied {
				copied[i].Value = bytes.Clone(copied[i].Value)
			}
		}
		s.add(copied, size)
	}
	return full
}

// add appends changes of the given total size. It may keep the slice, which must have no spare capacity.
func (s *subscription) add(changes []protocol.Record, size int) {
	s.changesAfter = s.takenPosition()
	s.size += size
	s.revision = changes[len(changes)-1].Revision
	if len(s.changes) == 0 {
		s.changes = changes
	} else {
		s.changes = append(s.changes, changes...)
	}
	s.signal()
}
