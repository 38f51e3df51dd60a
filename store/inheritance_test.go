package store

import (
	"hash/crc32"
	"maps"
	"testing"
)

func TestLackedBy(t *testing.T) {
	// The chain is 1.1 to 1.3, and 2.1. The node had also got 1.4, which the primary of epoch 2 lacked.
	h := history{maxBytes: 1 << 20}
	for _, e := range []entry{
		{Change{Key: "a", Data: []byte("1.2")}, step{position{1, 1}, position{1, 2}}},
		{Change{Key: "b", Data: []byte("1.3")}, step{position{1, 2}, position{1, 3}}},
		{Change{Key: "c", Data: []byte("1.4")}, step{position{1, 3}, position{1, 4}}},
		{Change{Key: "a", Data: []byte("2.1")}, step{position{1, 3}, position{2, 1}}},
	} {
		h.add(&e)
	}
	at := func(epoch, sequence uint64) followerState {
		return followerState{IsKnown: true, Complete: position{epoch, sequence}}
	}
	latest := inheritance{complete: position{2, 1}}
	withLoose := inheritance{complete: position{2, 1}, loose: map[string]Change{"a": {Key: "a", Data: []byte("2.3")}}}
	type values = map[string]string
	for name, test := range map[string]struct {
		primary  inheritance
		follower followerState
		want     values
	}{
		"equal":                {latest, at(2, 1), values{}},
		"ahead":                {latest, at(2, 5), values{}},
		"behind":               {latest, at(1, 3), values{"a": "2.1"}},
		"a key changed twice":  {latest, at(1, 1), values{"a": "2.1", "b": "1.3"}},
		"on another chain":     {latest, at(1, 4), values{"a": "2.1"}},
		"ahead of a fork":      {inheritance{complete: position{1, 4}}, at(2, 1), values{"c": "1.4"}},
		"beyond the history":   {latest, at(0, 0), values{"a": "2.1", "b": "1.3"}},
		"a gap in the history": {inheritance{complete: position{2, 2}}, at(1, 1), values{}},
		"an unknown follower":  {latest, followerState{}, values{"a": "2.1", "b": "1.3"}},
		"it has copied since":  {latest, at(3, 1), values{}},
		"loose changes":        {withLoose, at(1, 2), values{"b": "1.3"}},
	} {
		test.primary.epoch, test.primary.past = 3, h.snapshot()
		changes := test.primary.lackedBy(test.follower)
		got := values{}
		for key, c := range changes {
			got[key] = string(c.Data)
		}
		if !maps.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestTail_HasTheNewestEntries(t *testing.T) {
	h := history{maxBytes: 1 << 20}
	const last = 2000
	for n := range uint64(last) {
		h.add(&entry{Change{Key: "a", Data: make([]byte, 1000)}, step{position{1, n}, position{1, n + 1}}})
	}
	tail := h.tail()
	if len(tail) > maxTailBytes || len(tail) < maxTailBytes/2 {
		t.Fatalf("the tail has %d bytes", len(tail))
	}
	var next, damaged history
	next.inherit(tail, crc32.ChecksumIEEE(tail))
	missed, _ := next.snapshotWithEarlier().missedBy(exactly(position{1, last - 200}), 0, position{1, last})
	if len(missed) != 200 {
		t.Errorf("the next process finds %d of the last 200 entries", len(missed))
	}
	if damaged.inherit(tail[1:], crc32.ChecksumIEEE(tail)); len(damaged.tail()) > 0 {
		t.Error("the next process uses a damaged tail")
	}
}
