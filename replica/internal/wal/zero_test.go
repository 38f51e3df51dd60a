package wal

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// A write that reaches the chunk in flight waits for it. Other writes do not.
func TestZeroer_WaitsOnlyForOverlappingChunk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const chunkTime = time.Second
		var offsets []int64
		z := &zeroer{next: zeroChunkBytes, end: 2*zeroChunkBytes + sectorSize}
		z.write = func(offset, length int64) error {
			time.Sleep(chunkTime)
			offsets = append(offsets, offset, offset+length)
			return nil
		}
		start := time.Now()
		z.reserve(0, sectorSize)
		z.reserve(zeroChunkBytes-sectorSize, sectorSize)
		if waited := time.Since(start); waited != 0 {
			t.Errorf("writes before the chunk waited for %v", waited)
		}
		z.reserve(zeroChunkBytes, sectorSize)
		if waited := time.Since(start); waited != chunkTime {
			t.Errorf("a write to the chunk waited for %v, want %v", waited, chunkTime)
		}
		z.writers.Wait()
		want := []int64{zeroChunkBytes, 2 * zeroChunkBytes, 2 * zeroChunkBytes, z.end}
		if !slices.Equal(offsets, want) {
			t.Errorf("the bounds of the chunks are %v, want %v", offsets, want)
		}
	})
}

// countingDirectory counts the calls of zero.
type countingDirectory struct {
	*osDirectory
	chunks atomic.Int64
}

func (d *countingDirectory) zero(name string, offset, length int64) error {
	d.chunks.Add(1)
	return d.osDirectory.zero(name, offset, length)
}

// Zeros never replace a batch, across rotations and restarts.
func TestZeroer_KeepsBatches(t *testing.T) {
	dir := &countingDirectory{osDirectory: &osDirectory{path: t.TempDir(), logger: slog.New(slog.DiscardHandler)}}
	random := rand.New(rand.NewPCG(1, 1))
	var older, current [][]byte
	for range 12 {
		var replayed [][]byte
		log, err := open(dir, nil, 16*zeroChunkBytes, randomID, func(batch []byte) error {
			replayed = append(replayed, bytes.Clone(batch))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.EqualFunc(replayed, slices.Concat(older, current), bytes.Equal) {
			t.Errorf("replayed %d batches, which differ from the %d written", len(replayed), len(older)+len(current))
		}
		for i := 0; i < 4 && err == nil; i++ {
			batch := bytes.Repeat([]byte{0xff}, 1+random.IntN(zeroChunkBytes*5/4))
			if len(batch) <= log.Remaining() {
				err = log.Append(batch)
			} else {
				err = log.Rotate(batch)
				older, current = current, nil
			}
			current = append(current, batch)
		}
		if err := errors.Join(err, log.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if dir.chunks.Load() == 0 {
		t.Error("the log wrote no zeros")
	}
}
