package replica

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	// pageBytes is about how much a piece of a backup has.
	pageBytes = 1 << 20
	// pageKeys is how many keys it has at most: they are put back within one request.
	pageKeys = 2048
	// putAtOnce is how many keys of a backup are put back at a time.
	putAtOnce = 64
	// halfFor is how long a large row is kept as it was for the next piece, in milliseconds.
	halfFor = 60_000
)

// archivedPage is a piece of a backup: some keys of one partition.
type archivedPage struct {
	// Seq is not lower than any that the partition had given out.
	Seq uint64 `json:"seq"`
	// Clock, in the first piece, is that of the partition where it is latest, in milliseconds.
	Clock uint64        `json:"clock,omitempty"`
	Keys  []archivedKey `json:"keys"`
}

type archivedKey struct {
	Table string `json:"table"`
	Key   string `json:"key"`
	Bytes []byte `json:"bytes,omitempty"` // in the place of a key that is no UTF-8, which JSON would change
	Value []byte `json:"value,omitempty"` // as the table stores it; none: the Maps go on of the key before
	Maps  []byte `json:"maps,omitempty"`  // some elements; none either: the key went while it was read
	// Expires is how much of its partition's time the key has left, in milliseconds.
	Expires uint64 `json:"expires,omitempty"`
}

var _ clusterkit.Archive = (*core)(nil)

// Export is of clusterkit.Archive. Each key is as it was at some moment meanwhile: From is a
// partition, and the row after which to go on.
func (c *core) Export(ctx context.Context, from string) (piece json.RawMessage, next string, err error) {
	at, err := base64.RawURLEncoding.DecodeString(from)
	if err != nil {
		return nil, "", fmt.Errorf("%w: from is not what the piece before has said: %w", clusterkit.ErrInvalid, err)
	}
	r := fields.Reader{B: at}
	partition, after, element := r.Uvarint(), string(r.Bytes()), string(r.B) // all are zero at the beginning
	key, err := c.keyIn(int(partition))                                      //#nosec G115 -- looked for
	if err != nil {
		return nil, "", err
	}
	b, err := c.asker.ask(ctx, key, append(fields.Append(fields.Append([]byte{askPage}, rowOf("", key)), after),
		element...))
	if err != nil {
		return nil, "", err
	}
	r = fields.Reader{B: b}
	if err := c.ck.WaitVersion(ctx, r.Uvarint()); err != nil { // of a split, whose halves are to follow
		return nil, "", err
	}
	page := archivedPage{Seq: r.Uvarint()}
	for len(r.B) > 0 && !r.Bad {
		after = string(r.Bytes())
		k := archivedKey{Expires: r.Uvarint(), Value: r.Bytes(), Maps: r.Bytes()}
		element = string(r.Bytes())
		k.Table, k.Key = split([]byte(after))
		if !utf8.ValidString(k.Key) {
			k.Key, k.Bytes = "", []byte(k.Key)
		}
		page.Keys = append(page.Keys, k)
	}
	if r.Bad {
		return nil, "", errMalformed
	}
	if len(page.Keys) > 0 {
		next = base64.RawURLEncoding.EncodeToString(append(fields.Append(binary.AppendUvarint(nil, partition), after),
			element...))
	} else if int(partition)+1 < len(c.ck.Snapshot().Partitions) { //#nosec G115 -- an index
		next = base64.RawURLEncoding.EncodeToString(binary.AppendUvarint(nil, partition+1))
	}
	if from == "" {
		if page.Clock, err = c.latest(ctx); err != nil {
			return nil, "", err
		}
	}
	piece, err = json.Marshal(page)
	return piece, next, err
}

// keyIn returns a key of a partition, be it that a split comes before the answer: requests are for keys.
func (c *core) keyIn(partition int) (string, error) {
	t := c.ck.Snapshot()
	if n := len(t.Partitions); partition < 0 || partition >= n {
		return "", fmt.Errorf("%w: there is no partition %d of %d", clusterkit.ErrNotFound, partition, n)
	}
	hash, err := ring.ParseHash(t.Hash)
	if err != nil {
		return "", err
	}
	keys, err := ring.NewLocator(hash, len(t.Partitions))
	if err != nil {
		return "", err
	}
	return keys.Key(partition), nil
}

// page answers with rows of a partition that follow one, or an element of that.
func (c *core) page(p *clusterkit.Partition, after, element string) []byte {
	var b []byte
	err := c.host.Read(p, func(s host.State) {
		r := s.(*rows)
		clock := c.clocks.now(p, r.clock)
		b = binary.AppendUvarint(say(tellDone, clock), c.ck.Snapshot().SplitAt)
		b = binary.AppendUvarint(b, max(r.last, c.floor(p)))
		b = r.page(b, after, element, clock)
		c.timed.Store(true) // see halfRead
	})
	if err != nil {
		return unable(err)
	}
	return b
}

// halfRead is a row of which a backup has some elements: others will be of the same moment.
type halfRead struct {
	name string
	was  row
	till uint64 // by the partition's clock: who asks later begins the row again
}

// page appends rows that follow one. If that was read in part, element is its seq and where to go on.
func (r *rows) page(b []byte, after, element string, clock uint64) []byte {
	keys := 0
	add := func(name string, v row, from string) (more bool) {
		if v.over(clock) {
			return true
		}
		state := v.state
		if from != "" {
			state = ""
		}
		b = fields.Append(binary.AppendUvarint(fields.Append(b, name), v.until-min(v.until, clock)), state)
		some, next := piece(v.parts, from, len(state))
		if next != "" {
			if r.half == nil {
				r.half = make(map[uint64]halfRead)
			}
			r.half[v.seq] = halfRead{name, v, clock + halfFor}
			next = string(binary.AppendUvarint(nil, v.seq)) + next
		}
		b = fields.Append(fields.Append(b, appendElements(nil, some)), next)
		keys++
		return next == "" && len(b) < pageBytes && keys < pageKeys
	}
	again, at := element != "", fields.Reader{B: []byte(element)}
	if h, ok := r.half[at.Uvarint()]; ok && h.name == after && !h.was.over(clock) {
		if !add(after, h.was, string(at.B)) {
			return b
		}
		again = false
	} else if now := r.get(after); again && (now.state == "" || now.over(clock)) {
		add(after, row{}, "") // takes back what the backup has of it
	}
	r.all.Ascend(after, func(name string, v row) bool { return name == after && !again || add(name, v, "") })
	return b
}

// piece returns elements of a row that fit into a change beside what has size bytes, and the name
// of the next one.
func piece(p parts, from string, size int) (some []element, next string) {
	if p != nil {
		p.Ascend(from, func(name, value string) bool {
			if size += len(name) + len(value); size > pageBytes/2 && (len(some) > 0 || from == "") {
				next = name
				return false
			}
			some = append(some, element{name, value})
			return true
		})
	}
	return some, next
}

// Import is of clusterkit.Archive. Tokens go on above those of the backup: see Tx.Seq.
func (c *core) Import(ctx context.Context, piece json.RawMessage) error {
	var page archivedPage
	if err := json.Unmarshal(piece, &page); err != nil {
		return fmt.Errorf("%w: this is no piece of a backup of tables: %w", clusterkit.ErrInvalid, err)
	}
	for _, k := range page.Keys {
		if !c.knows(k.Table) {
			return fmt.Errorf("%w: the program declares no table %q: restore into one that does",
				clusterkit.ErrInvalid, k.Table)
		}
	}
	if err := c.raise(ctx, page.Seq, page.Clock); err != nil {
		return err
	}
	turns, errs := make(chan struct{}, putAtOnce), make([]error, len(page.Keys))
	var putting sync.WaitGroup
	for i, k := range page.Keys {
		k.Key += string(k.Bytes)
		turns <- struct{}{}
		putting.Go(func() {
			defer func() { <-turns }()
			maps := fields.Reader{B: k.Maps}
			ch := change{
				key: rowOf(k.Table, k.Key), was: whatever, after: k.Expires, state: string(k.Value),
				parts: readElements(&maps), anew: true,
			}
			if ch.state == "" && len(ch.parts) > 0 {
				ch.was, ch.anew = adds, false
			}
			if err := c.asker.put(ctx, k.Key, &ch); !errors.Is(err, errConflict) { // else it has expired
				errs[i] = err
			}
		})
	}
	putting.Wait()
	return errors.Join(errs...)
}
