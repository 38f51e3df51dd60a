package rowcache

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func put(name, value string) format.Change {
	var b format.Builder
	b.Reset(format.Clocks{}, 1, nil)
	if key := format.DataKey(0, "t", name); value == "" {
		b.Add(format.ChangeDelete, key)
	} else {
		b.Put(key, format.Record{}, &protocol.Mutation{Value: []byte(value)})
	}
	r := format.ReadEntry(b.Finish())
	change, _ := r.NextChange()
	return change
}

func firstRow(set *Set, names NameRange) (first *Row) {
	set.Scan(names, false, func(r *Row) bool {
		first = r
		return false
	})
	return first
}

func TestSet_KeepsDeletedKeysInOneRow(t *testing.T) {
	name := func(key string) string { return format.QualifiedName("t", key) }
	cache := New(1 << 20)
	set := cache.NewSet()
	jobs := NameRange{Start: name("jobs/"), End: name("jobs0")}
	record := format.Record{Revision: 1, Value: []byte("job")}
	set.PutRange(jobs, []NamedRecord{{name("jobs/9001"), record}, {name("jobs/9002"), record}}, false)

	set.Apply(put("jobs/9001", ""))
	if head := firstRow(set, jobs); head == nil || head.Name != name("jobs/9002") || set.Len() != 2 {
		t.Errorf("the head is %+v in %d rows, want job 9002 in 2 rows", head, set.Len())
	}
	set.Apply(put("jobs/0001", "urgent"))
	if head := firstRow(set, jobs); head == nil || string(head.Value) != "urgent" {
		t.Errorf("the head is %+v, want the job that was put into the empty range", head)
	}
	if err := cache.Check(map[string]string{name("jobs/0001"): "urgent", name("jobs/9002"): "job"}); err != nil {
		t.Error(err)
	}
}

func TestCache_FreesDiscardedRowsInSteps(t *testing.T) {
	cache := New(1 << 30)
	set := cache.NewSet()
	for i := range maxUnlinkedRows + 1 {
		set.Put(fmt.Sprint(i), format.Record{}, false)
	}
	set.Discard()
	if err := cache.Check(nil); err != nil {
		t.Error(err)
	}
	for _, want := range []int{1, 0} {
		cache.FreeDiscarded()
		if set.Len() != want {
			t.Errorf("%d rows remain, want %d", set.Len(), want)
		}
	}
	if cache.queue.newer != &cache.queue || len(cache.discarded) > 0 {
		t.Error("the cache still refers to the set")
	}
}
