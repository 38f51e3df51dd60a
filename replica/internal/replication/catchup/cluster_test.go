package catchup

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// All sizes are a thousandth of those in the package comment. One entry has 1 kB.
const (
	kB              = 1000
	entriesInMemory = 32
	entriesPerPiece = 5
	windowBytes     = 20 * kB
)

var (
	layout      = format.Layout{InitialPartitions: 1, Partitions: 1, Buckets: 4}
	errDiskFail = errors.New("the disk has failed")
)

// disk implements Files in memory.
type disk struct {
	files     map[uint64][]byte
	writes    int
	isFailing bool
}

func (d *disk) Write(id uint64, data []byte) error {
	if d.isFailing {
		return errDiskFail
	}
	d.files[id] = data
	d.writes++
	return nil
}

func (d *disk) ReadAt(id uint64, data []byte, offset int64) error {
	if d.isFailing || d.files[id] == nil {
		return errDiskFail
	}
	copy(data, d.files[id][offset:])
	return nil
}

func (d *disk) Remove(id uint64) error {
	delete(d.files, id)
	return nil
}

// cluster is one partition with its primary on node-1 and a lagging replica on node-3. It implements Pace.
type cluster struct {
	t       rapid.TB
	clock   uptime.Clock
	disk    disk
	store   enginetest.Store
	log     *Log
	tracker *Tracker
	link    *Link
	tail    *Tail
	copy    *Copy
	// follower is the primary's record of node3.
	primary, node3 *replog.Replica
	follower       *replog.Follower

	// tasks have started. While isDiskBlocked is true, runTasks leaves them alone.
	tasks                              []Task
	isDiskBlocked, isPaused, isDamaged bool
	// piecesReady and snapshotsPreferred count the calls of the Env.
	piecesReady, snapshotsPreferred int
}

func (c *cluster) IsOutOfSpace() bool { return c.isPaused }
func (*cluster) IsPrompt() bool       { return false }

// newCluster returns a cluster in which node-3 has all entries, and the log in memory is full.
func newCluster(t rapid.TB) *cluster {
	c := &cluster{t: t, disk: disk{files: make(map[uint64][]byte)}, store: enginetest.Store{}}
	config := Config{PieceBytes: entriesPerPiece * kB, WindowBytes: windowBytes, MaxUnwrittenBytes: 50 * kB}
	c.log = NewLog(config, Env{
		Clock:             &c.clock,
		StartTask:         func(task Task) { c.tasks = append(c.tasks, task) },
		PieceReady:        func(string) { c.piecesReady++ },
		CanSendSnapshot:   func(int) bool { return !c.isDamaged },
		SnapshotPreferred: func(int) { c.snapshotsPreferred++ },
	})
	c.log.SetSpace(1<<30, 1<<30)
	view := enginetest.View("node-3")
	view.Members[0].InSync = false
	c.primary = enginetest.NewPrimary(view)
	c.follower = c.primary.Followers()[0]
	c.node3 = replog.New(replog.Log{}, 0)
	c.node3.SetView(replog.View{Epoch: 1, Session: 1})

	c.tracker = NewTracker(c.log)
	c.link = c.tracker.Link("node-3")
	c.tail = c.log.NewTail(0, c.primary)
	c.copy = c.link.AddCopy(c.tail, c.follower, c)
	for range entriesInMemory {
		c.catchUp()
		c.write(1)
	}
	c.catchUp()
	return c
}

// entryData returns the data of the entry with an index.
func entryData(index uint64) []byte { return fmt.Appendf(nil, "%0*d", kB-replog.EntryOverhead, index) }

// write commits entries, and trims the log in memory.
func (c *cluster) write(entries int) {
	memory := c.primary.Log()
	for range entries {
		c.primary.Propose(entryData(memory.Last().Index + 1))
	}
	enginetest.Commit(c.primary)
	if last := memory.Last().Index; last > entriesInMemory {
		c.tail.Keep(last-entriesInMemory, c.copy.NeededAfter())
		c.primary.Trim(last - entriesInMemory)
		c.log.FinishFile()
	}
	c.runTasks()
}

func (c *cluster) runTasks() {
	for len(c.tasks) > 0 && !c.isDiskBlocked {
		task := c.tasks[0]
		c.tasks = c.tasks[1:]
		task.Finish(task.Run(&c.disk, c.store))
	}
}

// pass lets time pass, with the ticks of a node.
func (c *cluster) pass(d time.Duration) {
	for range d / uptime.TickInterval {
		c.clock.Advance(c.clock.Now() + uptime.TickInterval)
		c.tail.Release(c.copy.NeededAfter())
		c.link.Tick()
		c.tracker.Measure(slices.Values([]*Copy{c.copy}))
		c.runTasks()
	}
}

// stayAway takes 20 kB of writes per second, of which node-3 receives nothing.
func (c *cluster) stayAway(seconds int) {
	c.isPaused = true
	for range seconds {
		c.write(20)
		c.pass(time.Second)
	}
	c.isPaused = false
}

// nextAppend returns the primary's next message for node-3, from the catch-up log or from memory.
func (c *cluster) nextAppend() (replog.Append, bool) {
	c.copy.Schedule()
	c.runTasks()
	if _, message, ok := c.link.NextAppend(1 << 20); ok {
		return message, true
	}
	return c.primary.NextAppend(c.follower, c.primary.Log().Last().Index, c.copy.Window(), entriesPerPiece*kB)
}

// deliver has node-3 store and acknowledge a message.
func (c *cluster) deliver(message replog.Append) {
	for _, entry := range message.Entries {
		if len(entry.Data) > 0 && !bytes.Equal(entry.Data, entryData(entry.Index)) {
			c.t.Fatalf("entry %d has wrong data", entry.Index)
		}
	}
	rejection := c.node3.HandleAppend(&message)
	enginetest.StoreLog(c.node3)
	ack := c.node3.Ack()
	ack.Rejection = rejection
	c.primary.HandleAck(c.follower, &ack)
}

// send delivers up to the given number of messages, and returns how many entries they had.
func (c *cluster) send(messages int) (entries int) {
	for range messages {
		if message, ok := c.nextAppend(); ok {
			c.deliver(message)
			entries += len(message.Entries)
		}
	}
	return entries
}

func (c *cluster) catchUp() (entries int) {
	return c.send(int(c.primary.Log().Last().Index-c.follower.Match) + 5)
}

// wantOutcome lets node-3 receive all that it can, and checks whether it needs a snapshot or has caught up.
func (c *cluster) wantOutcome(needsSnapshot bool) {
	c.t.Helper()
	c.catchUp()
	hasCaughtUp := c.node3.Log().Last() == c.primary.Log().Last()
	if (c.follower.State == replog.NeedsSnapshot) != needsSnapshot || hasCaughtUp == needsSnapshot {
		c.t.Fatalf("got the follower %+v, want a snapshot: %t", *c.follower, needsSnapshot)
	}
}

// wantNothingLeft checks that the log has freed its memory and its files.
func (c *cluster) wantNothingLeft() {
	c.t.Helper()
	l := c.log
	if !c.tail.IsEmpty() || l.Bytes()+l.unwritten != 0 || l.pieces+len(c.disk.files)+len(c.link.deliveries) != 0 {
		c.t.Fatalf("the log has %d bytes, %d pieces, %d files and %d deliveries",
			l.Bytes(), l.pieces, len(c.disk.files), len(c.link.deliveries))
	}
}
