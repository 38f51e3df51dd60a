package fsm

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// beginRestore returns the start of a restore of the table "users".
func beginRestore(id, codec string) BeginRestore {
	users := topology.Table{Name: "users", Format: usersTable(codec, "").Format, ClockOffset: time.Hour}
	return BeginRestore{ID: id, Source: "monday", Revision: 9, Tables: []topology.Table{users}}
}

// seal seals a restore for node "a", and returns the command that publishes it.
func (c *catalogCluster) seal(id string) PublishRestore {
	c.want(OutcomeChanged, SealRestore{ID: id, Node: "a"})
	return PublishRestore{ID: id, SealedAt: c.topo.Version}
}

func TestRestore_ChangesTheCatalogOnlyWhenItPublishes(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	c.want(OutcomeChanged, c.start("a", usersTable("cbor", "")))
	before := c.topo
	begin := beginRestore("first", "cbor")
	begin.Tables = append(begin.Tables, topology.Table{Name: "visits", Format: topology.TableFormat{Codec: "raw"}})
	c.want(OutcomeChanged, begin)
	c.want(OutcomeUnchanged, begin)
	publish := c.seal("first")
	if !reflect.DeepEqual(c.topo.Tables, before.Tables) || c.topo.Offsets != before.Offsets {
		t.Fatalf("the unfinished restore has left the tables %+v and the offsets %+v", c.topo.Tables, c.topo.Offsets)
	}

	c.want(OutcomeChanged, AlterTable{Name: "users", TTL: new(time.Minute)})
	restore := c.topo.Restore
	c.want(OutcomeChanged, publish)
	c.want(OutcomeUnchanged, publish)
	c.want(OutcomeUnchanged, begin)
	for _, hidden := range restore.Tables {
		if got := c.topo.Table(hidden.Name); got.Storage != hidden.Storage || got.RestoredAt != c.topo.Version {
			t.Errorf("got %+v, want the keys of %q", got, hidden.Storage)
		}
	}
	users := c.topo.Table("users")
	if users.Options.TTL != time.Minute || users.ClockOffset != time.Hour || wasDropped(c.topo, "users") {
		t.Errorf("got %+v, want the altered TTL and the clock of the backup", users)
	}
	if first, _ := RevisionRange(c.topo.Offsets, 0); first < restore.Revision || c.topo.Offsets.Epoch != 0 {
		t.Errorf("got the offsets %+v, want revisions above %d and the same epochs", c.topo.Offsets, restore.Revision)
	}
}

func TestRestore_IsNotPublishedAfterAConflictingChange(t *testing.T) {
	t.Parallel()
	for name, commands := range map[string]func(c *catalogCluster) []Command{
		"a drop": func(*catalogCluster) []Command { return []Command{DropTable{Name: "users"}} },
		"a new table with the name": func(c *catalogCluster) []Command {
			return []Command{DropTable{Name: "users"}, c.start("c", usersTable("cbor", ""))}
		},
		"the end of the seal": func(*catalogCluster) []Command { return []Command{UnsealRestore{ID: "r"}} },
		"a gap in the seal": func(*catalogCluster) []Command {
			return []Command{UnsealRestore{ID: "r"}, SealRestore{ID: "r", Node: "a", Attempt: 1}}
		},
		"a restart of the sealing node": func(c *catalogCluster) []Command { return []Command{c.start("a")} },
		"higher revisions":              func(*catalogCluster) []Command { return []Command{RaiseTokens{}} },
		"a discard":                     func(*catalogCluster) []Command { return []Command{DiscardRestore{}} },
		"another run": func(*catalogCluster) []Command {
			return []Command{beginRestore("other", "cbor")}
		},
		"nothing": func(*catalogCluster) []Command { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCatalogCluster(t)
			c.want(OutcomeChanged, c.start("a", usersTable("cbor", "")))
			c.want(OutcomeChanged, c.start("a"))
			c.want(OutcomeChanged, beginRestore("r", "cbor"))
			publish := c.seal("r")
			want := OutcomeChanged
			for _, command := range commands(c) {
				c.want(OutcomeChanged, command)
				want = OutcomeConflict
			}
			c.want(want, publish)
		})
	}
}

func TestRestore_IsNotPublishedAfterALoss(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	c.want(OutcomeChanged, c.start("a"))
	c.topo.Partitions[0].Losses++
	c.want(OutcomeChanged, beginRestore("first", "cbor"))
	c.topo.Partitions[0].Losses++
	c.want(OutcomeConflict, c.seal("first"))
	c.want(OutcomeChanged, beginRestore("second", "cbor"))
	c.want(OutcomeChanged, c.seal("second"))
}

func TestRestore_RunsOneAtATimeAndLeavesNoKeys(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	c.want(OutcomeChanged, c.start("a"))
	other := beginRestore("other", "json")
	other.Source = "tuesday"
	var storageNames []string
	begin := func(command BeginRestore) {
		c.want(OutcomeChanged, command)
		storageNames = append(storageNames, c.topo.Restore.Tables[0].Storage)
	}
	begin(beginRestore("first", "cbor"))
	c.want(OutcomeConflict, other)
	begin(beginRestore("second", "cbor"))
	c.want(OutcomeUnchanged, DiscardRestore{ID: "first"})
	c.want(OutcomeChanged, DiscardRestore{})
	begin(other)
	c.want(OutcomeChanged, c.seal("other"))
	c.want(OutcomeInvalid, beginRestore("third", "cbor"))
	c.want(OutcomeChanged, DropTable{Name: "users"})
	for _, name := range append(storageNames, "users") {
		if !wasDropped(c.topo, name) {
			t.Errorf("the keys under the name %q stay", name)
		}
	}
}

func TestRestore_RefusesASealThatArrivesAfterItsUnseal(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	c.want(OutcomeChanged, c.start("a"))
	c.want(OutcomeChanged, beginRestore("r", "cbor"))

	c.want(OutcomeChanged, UnsealRestore{ID: "r"})

	c.want(OutcomeConflict, SealRestore{ID: "r", Node: "a"})
	c.want(OutcomeChanged, SealRestore{ID: "r", Node: "a", Attempt: 1})
}

// wasDropped reports whether t records that the table was dropped, and not replaced by a restore.
func wasDropped(t *topology.Topology, table string) bool {
	return slices.ContainsFunc(t.DroppedTables, func(dropped topology.DroppedTable) bool {
		return dropped.Name == table && dropped.Successor == ""
	})
}

func TestRestore_OfAStoreEndsOnlyWhenItIsPublished(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	c.want(OutcomeChanged, c.start("a"))
	begin := func(id string, partitions int) BeginRestore {
		command := beginRestore(id, "cbor")
		command.Source = topology.StoreSource(partitions)
		return command
	}
	count := len(c.topo.Partitions)
	c.want(OutcomeInvalid, begin("first", 2*count))
	c.want(OutcomeChanged, begin("first", count))
	publish := c.seal("first")
	c.want(OutcomeChanged, DiscardRestore{ID: "first"})
	c.want(OutcomeUnchanged, DiscardRestore{})
	for _, command := range []Command{publish, SealRestore{Node: "a"}, beginRestore("only tables", "cbor")} {
		c.want(OutcomeConflict, command)
	}
	if restore := c.topo.Restore; !restore.ReplacesStore() || len(restore.Tables) > 0 {
		t.Fatalf("the discard has left %+v, want a restore of the store without tables", restore)
	}
	c.want(OutcomeChanged, begin("second", count))
	c.want(OutcomeChanged, c.seal("second"))
	if c.topo.Restore != nil {
		t.Errorf("the publication has left %+v", c.topo.Restore)
	}
}
