package register

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// Member identifies a replica by its node ID and its store ID. A node that lost its disk restarts
// with a new store ID, and is therefore a different member.
type Member struct {
	Node  string `json:"node"`
	Store string `json:"store"`
}

func (m Member) compare(o Member) int {
	return cmp.Or(cmp.Compare(m.Node, o.Node), cmp.Compare(m.Store, o.Store))
}

// Config lists the members that form a partition's quorums. Each Config is committed to
// ClusterKit's metadata by a compare-and-set on its predecessor. A Config is immutable.
type Config struct {
	// Number increases by one with every change. Zero means that the partition has no members yet.
	Number uint64 `json:"number"`
	// Old are the current members. A majority of them holds every completed write.
	Old []Member `json:"old"`
	// New are the members that will replace Old. It is empty unless a change is in progress.
	New []Member `json:"new,omitempty"`
}

// Joint reports whether a membership change is in progress.
func (c *Config) Joint() bool { return len(c.New) > 0 }

// Has reports whether m is an old or a new member.
func (c *Config) Has(m Member) bool { return slices.Contains(c.Old, m) || slices.Contains(c.New, m) }

// Members returns the old and new members, sorted and without duplicates.
func (c *Config) Members() []Member {
	all := slices.Concat(c.Old, c.New)
	slices.SortFunc(all, Member.compare)
	return slices.Compact(all)
}

// Quorum reports whether the members that responded include a majority of Old and, during a
// change, a majority of New.
func (c *Config) Quorum(responded func(Member) bool) bool {
	return majority(c.Old, responded) && (!c.Joint() || majority(c.New, responded))
}

func majority(set []Member, in func(Member) bool) bool {
	n := 0
	for _, m := range set {
		if in(m) {
			n++
		}
	}
	return n > len(set)/2
}

// Next returns the next Config on the way to the members in want, which must be sorted. It returns
// false if no step is needed or possible yet. synced reports whether a member has completed its
// state transfer in c.
func (c *Config) Next(want []Member, synced func(Member) bool) (Config, bool) {
	next := Config{Number: c.Number + 1, Old: c.Old}
	switch {
	case len(want) == 0:
		return Config{}, false
	case c.Number == 0:
		next.Old = want
	case !c.Joint():
		if slices.Equal(c.Old, want) {
			return Config{}, false
		}
		next.New = want
	case slices.Equal(c.Old, want):
		// Abort the change. Every write that completed during it also reached a majority of Old.
	case !slices.Equal(c.New, want):
		next.New = want
	case majority(c.New, synced):
		next.Old = c.New
	default:
		return Config{}, false
	}
	return next, true
}

// isJointPhaseOf reports whether c is the joint Config that directly leads to next. A member that is synced in c
// is then also synced in next.
func (c *Config) isJointPhaseOf(next *Config) bool {
	return next.Number == c.Number+1 && c.Joint() && !next.Joint() && slices.Equal(c.New, next.Old)
}

// Encode returns the JSON form that is stored in ClusterKit's metadata.
func (c *Config) Encode() []byte {
	b, err := json.Marshal(c)
	if err != nil {
		panic(err) // a Config contains only strings and a number
	}
	return b
}

// DecodeConfig parses the output of Encode. It rejects a Config without a number or members.
func DecodeConfig(b []byte) (Config, error) {
	var c Config
	if err := json.Unmarshal(b, &c); err != nil {
		return Config{}, fmt.Errorf("register: decode config: %w", err)
	}
	if err := c.validate(); err != nil {
		return Config{}, err
	}
	return c, nil
}

// validate checks a Config that came from another process.
func (c *Config) validate() error {
	if c.Number == 0 || len(c.Old) == 0 {
		return errors.New("register: config has no number or no members")
	}
	return nil
}
