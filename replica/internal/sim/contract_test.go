package sim

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
)

const (
	contractKeys = 24
	// contractValueBytes gives each key its own block in an sstable.
	contractValueBytes = 5000
)

// storePair makes the same calls on a real store and on the model.
type storePair struct {
	t      *testing.T
	random *rand.Rand
	config storage.Config
	real   *storage.DB
	model  *process
	// badFile is a handle of the damaged sstable, and badOffsets are the bytes in it that are inverted.
	badFile    *os.File
	badOffsets []int64
}

func contractKey(n int) []byte { return []byte{0, 0, kindData, byte(n)} }

func contractSpan(from, to int) kv.Span {
	return kv.Span{Start: contractKey(from), End: contractKey(to)}
}

// The test damages three blocks, makes random calls, and lets the damage end. After each step, both stores must agree
// on the damaged spans, and on the result of every lookup and scan. What stays damaged at the end is the holes.
func TestStoreModel_MatchesTheRealStore(t *testing.T) {
	for seed := range uint64(30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := newStorePair(t, seed)
				p.damageBlocks(3)
				steps := []func(){p.write, p.write, p.drop, p.patch, p.copySnapshot, p.discard, p.restart}
				for range 6 {
					steps[p.random.IntN(len(steps))]()
					p.compare()
				}
				p.invertBadBytes()
				p.model.endReadErrors(allKeys)
				p.restart()
				p.compare()
			})
		})
	}
}

// Writes over a bad block let L0 grow, until the store gives the block up.
func TestStoreModel_MatchesTheRealStoreWhenCompactionsAreBlocked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := newStorePair(t, 1)
		p.damageBlocks(1)
		for range 20 {
			p.commit(func(w kv.Writer) {
				w.Set(contractKey(0), nil)
				w.Set(contractKey(contractKeys-1), nil)
			})
			p.must(p.real.Flush(t.Context()))
			time.Sleep(time.Second) // the interval of the writes
		}
		p.model.quarantineBlockers()
		p.invertBadBytes()
		p.model.endReadErrors(allKeys)
		p.restart()
		p.compare()
		if !p.model.hasHole(allKeys) {
			t.Error("the model has no hole")
		}
	})
}

func newStorePair(t *testing.T, seed uint64) *storePair {
	m := &machine{sim: &simulation{}}
	m.format()
	m.process = &process{machine: m}
	p := &storePair{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), model: m.process,
		config: storage.Config{Dir: t.TempDir(), ReserveBytes: -1},
	}
	var err error
	p.real, err = storage.Open(p.config)
	p.must(err)
	t.Cleanup(func() { p.must(p.real.Close()) })
	content := p.randomContent(0, contractKeys)
	p.commit(func(w kv.Writer) {
		for _, it := range content {
			w.Set(it.key, it.value)
		}
	})
	p.must(p.real.Flush(t.Context()))
	return p
}

func (p *storePair) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *storePair) randomContent(from, to int) (content image) {
	for n := from; n < to; n++ {
		value := make([]byte, contractValueBytes)
		for i := range value {
			value[i] = byte(p.random.Uint32())
		}
		content = append(content, &item{key: contractKey(n), value: value})
	}
	return content
}

func (p *storePair) randomRange() (from, to int) {
	from = p.random.IntN(contractKeys)
	return from, min(from+1+p.random.IntN(5), contractKeys)
}

// damageBlocks changes a byte of some values in the only sstable. The model learns the spans from the real store, and
// loses the changed values.
func (p *storePair) damageBlocks(count int) {
	paths, err := filepath.Glob(filepath.Join(p.config.Dir, "*.sst"))
	p.must(err)
	content, err := os.ReadFile(paths[0])
	p.must(err)
	p.badFile, err = os.OpenFile(paths[0], os.O_RDWR, 0)
	p.must(err)
	p.t.Cleanup(func() { p.must(p.badFile.Close()) })
	lost := make(map[*item]bool)
	for _, n := range p.random.Perm(contractKeys - 2)[:count] {
		it := p.model.store.current()[n+1] // The first and the last block stay intact.
		lost[it] = true
		p.badOffsets = append(p.badOffsets, int64(bytes.Index(content, it.value)))
	}
	p.invertBadBytes()
	p.restart()
	for _, damage := range p.real.Damage() {
		p.model.rot = append(p.model.rot, rot{Span: damage.Span, lost: lost})
	}
	p.model.compact()
	p.compare()
}

func (p *storePair) invertBadBytes() {
	b := make([]byte, 1)
	for _, offset := range p.badOffsets {
		_, err := p.badFile.ReadAt(b, offset)
		p.must(err)
		_, err = p.badFile.WriteAt([]byte{^b[0]}, offset)
		p.must(err)
	}
}

func (p *storePair) commit(change func(kv.Writer)) {
	batch := p.real.NewBatch()
	change(batch)
	p.must(batch.Commit())
	w := writer{slices.Clone(p.model.store.current())}
	change(&w)
	p.model.store.images = append(p.model.store.images, w.image)
}

func (p *storePair) write() {
	content, deleted := p.randomContent(p.randomRange()), contractKey(p.random.IntN(contractKeys))
	p.t.Logf("write %d keys from %x, and delete %x", len(content), content[0].key, deleted)
	p.commit(func(w kv.Writer) {
		for _, it := range content {
			w.Set(it.key, it.value)
		}
		w.Delete(deleted)
	})
}

func (p *storePair) drop() {
	span := contractSpan(p.randomRange())
	p.t.Logf("drop %x", span)
	p.must(p.real.Drop(p.t.Context(), span))
	p.model.replaceSpan(span, nil, holeDropped)
}

func (p *storePair) patch() {
	from, to := p.randomRange()
	span, content := contractSpan(from, to), p.randomContent(from, to)
	p.t.Logf("patch %x", span)
	file, err := p.real.NewSnapshotFile(span)
	p.must(err)
	for _, it := range content {
		p.must(file.Add(it.key, it.value))
	}
	p.must(errors.Join(file.Finish(), p.real.Install(p.t.Context(), file)))
	p.model.replaceSpan(span, content, holePatched)
}

// copySnapshot reads a snapshot that omits the damage, and installs it in the same store.
func (p *storePair) copySnapshot() {
	span := contractSpan(p.randomRange())
	p.t.Logf("copy %x", span)
	var missing []kv.Span
	for _, r := range p.model.rot {
		if overlap(r.Span, span) {
			missing = append(missing, r.Intersect(span))
		}
	}
	source, err := p.real.NewPartialIterator(p.t.Context(), span, missing)
	p.must(err)
	file, err := p.real.NewSnapshotFile(span)
	p.must(err)
	file.SetMissing(missing)
	for valid := source.SeekGE(span.Start); valid; valid = source.Next() {
		p.must(file.Add(source.Key(), source.Value()))
	}
	p.must(errors.Join(source.Close(), file.Finish(), p.real.Install(p.t.Context(), file)))
	p.model.installSnapshot(span, p.model.store.current().within(span), missing, p.model.lostVersions(span))
}

func (p *storePair) discard() {
	span := contractSpan(p.randomRange())
	p.t.Logf("discard %x", span)
	p.must(p.real.DiscardDamage(p.t.Context(), span))
	p.model.discardDamage(span)
}

// restart opens the real store again, and lets it find its damage. It must know the holes before that.
func (p *storePair) restart() {
	p.t.Log("restart")
	p.must(errors.Join(p.real.Flush(p.t.Context()), p.real.Close()))
	var err error
	p.real, err = storage.Open(p.config)
	p.must(err)
	for n := range contractKeys {
		if p.model.hasHole(contractSpan(n, n+1)) && !p.realHasDamage(contractSpan(n, n+1)) {
			p.t.Fatalf("the real store has forgotten the hole at key %d", n)
		}
	}
	if err := p.real.Verify(p.t.Context(), allKeys, nil); !errors.Is(err, kv.ErrDamaged) {
		p.must(err)
	}
}

func (p *storePair) realHasDamage(span kv.Span) bool {
	return slices.ContainsFunc(p.real.Damage(), func(damage kv.DamageError) bool { return overlap(damage.Span, span) })
}

func (p *storePair) compare() {
	p.t.Helper()
	model := rottenReader{p.model.store.current(), p.model}
	for n := range contractKeys {
		span := contractSpan(n, n+1)
		if got, want := p.model.hasRot(span), p.realHasDamage(span); got != want {
			p.t.Fatalf("key %d is damaged in the model: %t, and in the real store: %t", n, got, want)
		}
		if got, want := p.describeReads(model, n), p.describeReads(p.real, n); got != want {
			p.t.Fatalf("key %d: the model has\n%s\nand the real store has\n%s", n, got, want)
		}
	}
}

// describeReads returns the results of a lookup of a key, and of scans of that key and the next in both directions.
func (p *storePair) describeReads(store kv.Reader, n int) string {
	isDamage := func(err error) bool {
		if !errors.Is(err, kv.ErrDamaged) {
			p.must(err)
		}
		return err != nil
	}
	value, found, err := store.Get(contractKey(n))
	lookup := fmt.Sprintf("value %.4x, found %t, damaged %t", value, found, isDamage(err))
	scans := ""
	for _, reverse := range []bool{false, true} {
		span, scan := contractSpan(n, n+2), ""
		err := kv.WithIterator(store, span, func(iter kv.Iterator) error {
			return kv.Walk(iter, span, reverse, func() bool {
				scan += fmt.Sprintf(" %x=%.4x", iter.Key(), iter.Value())
				return true
			})
		})
		if isDamage(err) {
			scan = " damaged"
		}
		scans += "; scan" + scan
	}
	return lookup + scans
}
