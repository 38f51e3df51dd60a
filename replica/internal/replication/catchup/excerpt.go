package catchup

import (
	"iter"
	"sort"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// maxExcerptPieces limits the work for an excerpt that stays unread, because others have filled the response.
const maxExcerptPieces = 64

// Excerpt has consecutive entries of one partition, of which the older ones may be on disk. It is immutable, and may be
// used concurrently with the engine. It keeps no file from being deleted.
type Excerpt struct {
	// The excerpt has no entry outside (after, through], although its parts may.
	after, through uint64
	parts          []excerptPart
	bytes          int
}

// excerptPart is in memory unless entries is nil.
type excerptPart struct {
	entries []replog.Entry
	stored  location
}

// Excerpt returns the first entries in (after, through], about maxBytes of them and at least one. The replica must have
// both positions.
//
// It continues from the tail into the log in memory. A reader that stopped at that border would never get ahead of the
// next trim.
func (t *Tail) Excerpt(after, through uint64, maxBytes int) Excerpt {
	x := Excerpt{after: after, through: through}
	first := sort.Search(len(t.pieces), func(i int) bool { return t.pieces[i].last.Index > after })
	for _, p := range t.pieces[first:] {
		part := excerptPart{entries: p.entries}
		if p.entries == nil { // Until then, the writeTask owns the location.
			part.stored = p.location()
		}
		x.parts, x.bytes = append(x.parts, part), x.bytes+int(p.bytes)
		if p.prev.Index >= after { // The reader may have most of the first piece.
			maxBytes -= int(p.bytes)
		}
		if after = p.last.Index; after >= through || maxBytes <= 0 || len(x.parts) == maxExcerptPieces {
			return x
		}
	}
	if entries := t.replica.Log().Entries(after, through, maxBytes); len(entries) > 0 {
		x.parts = append(x.parts, excerptPart{entries: entries})
		x.bytes += t.replica.Log().Bytes(after, entries[len(entries)-1].Index)
	}
	return x
}

// Bytes returns an upper bound of the size of the entries.
func (x Excerpt) Bytes() int { return x.bytes }

// Entries yields the entries, and stops after an error. It reads a piece only when it reaches it.
func (x Excerpt) Entries(files Files) iter.Seq2[replog.Entry, error] {
	return func(yield func(replog.Entry, error) bool) {
		for _, part := range x.parts {
			entries := part.entries
			if entries == nil {
				var err error
				if entries, err = part.stored.read(files); err != nil {
					yield(replog.Entry{}, err)
					return
				}
			}
			for _, entry := range entries {
				if entry.Index > x.after && entry.Index <= x.through && !yield(entry, nil) {
					return
				}
			}
		}
	}
}
