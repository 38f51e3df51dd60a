package catchup

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"
)

func TestExcerpt_HasTheNextEntriesWhereverTheyAre(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newCluster(t)
		c.stayAway(rapid.IntRange(0, 4).Draw(t, "seconds"))
		c.isDiskBlocked = true // The last pieces stay in memory.
		c.write(rapid.IntRange(0, 40).Draw(t, "unwritten"))
		last := c.primary.Log().Last().Index
		after := rapid.Uint64Range(c.primary.Oldest(), last-1).Draw(t, "after")
		through := rapid.Uint64Range(after+1, last).Draw(t, "through")
		wanted := rapid.IntRange(1, 200).Draw(t, "entries")
		excerpt := c.tail.Excerpt(after, through, wanted*kB)
		c.isDiskBlocked = false
		c.runTasks()

		index := after
		for entry, err := range excerpt.Entries(&c.disk) {
			if index++; err != nil || entry.Index != index || !bytes.Equal(entry.Data, entryData(index)) {
				t.Fatalf("got entry %d, %v, want entry %d", entry.Index, err, index)
			}
		}
		least := min(after+uint64(wanted), through)
		if index < least || index > min(least+2*entriesPerPiece, through) {
			t.Fatalf("the excerpt ends at %d, want about %d", index, least)
		}
	})
}

func TestExcerpt_EndsWithAnErrorAtADeletedFile(t *testing.T) {
	c := newCluster(t)
	c.stayAway(4)
	excerpt := c.tail.Excerpt(c.primary.Oldest(), c.primary.Log().Last().Index, 1<<20)
	c.log.SetSpace(0, 0)
	c.runTasks()
	var errs []error
	for _, err := range excerpt.Entries(&c.disk) {
		errs = append(errs, err)
	}
	if len(errs) != 1 || errs[0] == nil {
		t.Errorf("got %v, want one error", errs)
	}
}
