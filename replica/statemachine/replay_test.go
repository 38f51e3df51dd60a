package statemachine_test

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// followedBackup is a backup with the positions from before it, as "clusterkit backup --follow" has.
type followedBackup struct {
	*backup
	request tablebackup.ChangesRequest
	// snapshots has the machine's snapshot for each partition.
	snapshots map[int]tablebackup.Snapshot
}

func (c *cluster) readChanges(request *tablebackup.ChangesRequest) (changes tablebackup.Changes) {
	c.t.Helper()
	data, _, err := service.Of(attach.Of(c.Node(c.Running()[0]))).Export(c.t.Context(), request.Cursor())
	c.succeed(err, json.Unmarshal(data, &changes))
	if len(changes.Pages) != changes.Partitions {
		c.t.Fatalf("got %+v, want a page for each partition", changes)
	}
	*request = tablebackup.ChangesRequest{Version: changes.Version}
	for _, page := range changes.Pages {
		request.Positions = append(request.Positions, page.Through)
	}
	return changes
}

func (c *cluster) backUpToFollow() *followedBackup {
	f := &followedBackup{snapshots: make(map[int]tablebackup.Snapshot)}
	c.readChanges(&f.request)
	f.backup = c.backUp()
	for _, chunk := range f.chunks {
		for _, part := range chunk.Parts {
			if part.Last && part.Snapshot.Machine.Name == machineName {
				f.snapshots[part.Snapshot.Partition] = part.Snapshot
			}
		}
	}
	return f
}

// follow adds the commands up to the present to a backup, each in a chunk of its own.
func (c *cluster) follow(f *followedBackup) {
	c.t.Helper()
	for more := true; more; {
		changes := c.readChanges(&f.request)
		more = changes.More
		f.chunks = append(f.chunks, &tablebackup.Chunk{Catalog: changes.Catalog})
		for _, page := range changes.Pages {
			if page.Gap != "" {
				c.t.Fatal(page.Gap)
			}
			snapshot := f.snapshots[page.Partition]
			for entry, err := range tablebackup.UnpackLog(page.Entries) {
				command := must(entry, err).Changes[0]
				if command.Kind != tablebackup.ChangeCommand || command.Table != machineName {
					c.t.Fatalf("got the change %+v", command)
				}
				if command.Revision > snapshot.Index {
					commands := tablebackup.AppendCommand(nil, command.Revision, command.Value)
					parts := []tablebackup.Part{{Snapshot: snapshot, Commands: commands}}
					f.chunks = append(f.chunks, &tablebackup.Chunk{Revision: command.Revision, Parts: parts})
				}
			}
		}
	}
	f.totals = maps.Clone(c.totals)
}

// histories returns the hash of each key's commands, which covers their indexes and their times.
func (c *cluster) histories() (hashes []uint64) {
	for i := range keyCount {
		c.succeed(c.App(c.ownerOf(keyName(i))).read(c.t.Context(), keyName(i), func(m *counters) error {
			hashes = append(hashes, m.Histories[keyName(i)])
			return nil
		}))
	}
	return hashes
}

func TestReplay_RestoresTheCommandsAfterTheSnapshot(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		// The target is the older cluster, so the indexes in the backup are above its revisions.
		target := newCluster(t, k, 3, tinyLog)
		time.Sleep(10 * time.Second)
		source := newCluster(t, k, 1, tinyLog)
		source.addToAll(1)
		f := source.backUpToFollow()
		source.addToAll(2)
		largest := add{Note: strings.Repeat("x", replica.MaxValueBytes-len(`{"Amount":0,"Note":""}`))}
		must(source.App(0).Propose(t.Context(), strings.Repeat("k", replica.MaxKeyBytes), largest))
		source.follow(f)
		want := source.histories()
		source.addToAll(1)
		source.Kill(0)

		target.restore(f.backup, onlyMachine)
		target.check()
		if got := target.histories(); !slices.Equal(got, want) {
			t.Errorf("got the histories %v, want %v", got, want)
		}
		target.addToAll(1) // Apply fails unless the indexes rise.
		target.Kill(0, 1, 2)
		target.Restart(0, 1, 2)
		target.check()
	})
}

func TestReplay_IncludesAnUpgrade(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newVersionedCluster(t, k, 1, 1)
		c.deployVersion(2, 0)
		c.WaitHealthy()
		f := c.backUpToFollow()
		c.addToAll(1)
		c.succeed(c.upgrade(2))
		c.checkVersion(2)
		c.follow(f)
		want := c.histories()
		c.addToAll(1)
		c.restore(f.backup, overwrite)
		if got := c.histories(); !slices.Equal(got, want) {
			t.Errorf("got the histories %v, want %v", got, want)
		}
		c.checkVersion(2)
	})
}

func TestReplay_StartsFromAnEmptyMachineOfAnyVersion(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newVersionedCluster(t, k, 1, 3)
		first := c.readChanges(new(tablebackup.ChangesRequest))
		f := &followedBackup{backup: &backup{}, snapshots: make(map[int]tablebackup.Snapshot)}
		f.request.Version = first.Version
		chunk := &tablebackup.Chunk{Catalog: first.Catalog}
		for partition, page := range first.Pages {
			// The log still starts with the epoch mark.
			f.request.Positions = append(f.request.Positions, tablebackup.Position{Epoch: page.Through.Epoch, Index: 1})
			f.snapshots[partition] = tablebackup.Snapshot{
				ID: uint64(partition + 1), Partition: partition, Count: first.Partitions,
				Machine: tablebackup.MachineOf(&first.Catalog.Tables[0]),
			}
			chunk.Parts = append(chunk.Parts,
				tablebackup.Part{Snapshot: f.snapshots[partition], Archive: first.EmptyMachine, Last: true})
		}
		f.chunks = append(f.chunks, chunk)
		c.follow(f)
		want := c.histories()
		c.addToAll(1)
		c.restore(f.backup, overwrite)
		if got := c.histories(); !slices.Equal(got, want) {
			t.Errorf("got the histories %v, want %v", got, want)
		}
		c.checkVersion(3)

		c.restore(&backup{chunks: f.chunks[:1], totals: make(map[string]int64)}, overwrite)
		c.checkVersion(3)
	})
}

func TestReplay_UnderAnUndeclaredNameHarmsNothingElse(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		f := c.backUpToFollow()
		c.addToAll(1)
		c.follow(f)
		c.restore(f.backup, tablebackup.Options{Tables: onlyMachine.Tables, As: "copy"})
		time.Sleep(time.Minute) // Health reports some faults only after a while.
		c.addToAll(1)
		c.WaitHealthy()
		later := c.backUp()
		plan := later.plan(tablebackup.Options{})
		if len(plan.Tables) != 1 || plan.Tables[0].Name != machineName || len(plan.Skipped) != 1 ||
			!strings.Contains(plan.Skipped[0].Reason, "does not declare the machine") {
			t.Errorf("a later backup has %+v, and lacks %v", plan.Tables, plan.Skipped)
		}
		t.Log(plan.Skipped)
		c.restore(later, overwrite)
		c.addToAll(1)
	})
}

func TestReplay_RefusesCommandsThatAMachineCouldNotApply(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 1)
		f := c.backUpToFollow()
		c.addToAll(1)
		c.follow(f)
		plan := f.plan(overwrite)
		c.succeed(c.importChunk(plan.Begin()))
		valid := f.chunks[len(f.chunks)-1].Parts[0]
		var index uint64
		var stored []byte
		c.succeed(tablebackup.UnpackCommands(valid.Commands, func(i uint64, s []byte) { index, stored = i, s }))
		ofOtherCluster := append([]byte{8}, stored[1:]...)
		for want, commands := range map[string][]byte{
			"it is malformed":            tablebackup.AppendCommand(nil, index, nil),
			"it is for 8 partitions":     tablebackup.AppendCommand(nil, index, ofOtherCluster),
			"above the highest revision": tablebackup.AppendCommand(nil, 1<<63, stored),
			"does not follow":            tablebackup.AppendCommand(valid.Commands, index, stored),
		} {
			parts := []tablebackup.Part{{Snapshot: valid.Snapshot, Commands: commands}}
			request, _, err := plan.Convert(&tablebackup.Chunk{Parts: parts})
			wantRefusal(t, c.importChunk(must(request, err)), replica.ErrInvalid, want)
		}

		c.splitTo(8)
		for _, request := range []*tablebackup.Chunk{plan.Check(), f.plan(overwrite).Begin()} {
			wantRefusal(t, c.importChunk(request), replica.ErrInvalid, "exactly 4 partitions")
		}
	})
}

func TestBackup_OfSelectedPartitionsHasTheirMachines(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 1)
		c.addToAll(1)
		b := &backup{cursor: tablebackup.Selection{Partitions: []int{1, 3}, Count: 4}.Cursor()}
		c.succeed(c.finishBackup(b))
		type source struct {
			machine   string
			partition int
		}
		var got []source
		for _, chunk := range b.chunks {
			for _, part := range chunk.Parts {
				if part.Last {
					got = append(got, source{part.Snapshot.Machine.Name, part.Snapshot.Partition})
				}
			}
		}
		if want := []source{{"", 1}, {"", 3}, {machineName, 1}, {machineName, 3}}; !slices.Equal(got, want) {
			t.Errorf("got the snapshots %v, want %v", got, want)
		}
	})
}
