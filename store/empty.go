package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// Telling whether a database is empty
//
// Only the backend can read the output of Save, and an empty partition may have a header. But a key is in only one
// partition, so if all outputs are the same, none has a row.
//
// Suppose instead that they differ a little, because the header has the partition's number or the time. The store then
// saves them again, between the two partitions after the last one. Those have no keys, so they show what a header is,
// and what varies in it; see headerSamples.

const (
	// maxEmptyBytes ends the search early in a large database.
	maxEmptyBytes = 16 << 20
	// maxHeaderBytes limits a header that varies, and maxHeaderSpread the difference between the lengths of two.
	maxHeaderBytes, maxHeaderSpread = 64 << 10, 64
	// parallelSaves is how many partitions the search saves at a time.
	parallelSaves = 16
)

var errNotEmpty = errors.New("the partition is not empty")

// EmptyChecker is a [Backend] that says whether it has any data. A node asks before it first joins a cluster, which
// would overwrite those rows.
//
// Without this method, the node compares what Save writes for each partition, and perhaps for the two after the last
// one. That allows for a header with the partition's number or the time. Add the method if the node refuses an empty
// database, or if the output of Save only refers to data that is elsewhere.
type EmptyChecker interface {
	// IsEmpty reports whether no partition has data. The bookmark does not count.
	IsEmpty(ctx context.Context) (bool, error)
}

// isEmpty reports whether a backend has no rows. It changes nothing.
func isEmpty(ctx context.Context, backend Backend, partitions int) (empty bool, err error) {
	checker, ok := backend.(EmptyChecker)
	if !ok {
		if empty, err = savesNoRows(ctx, backend, partitions); errors.Is(err, errNotEmpty) {
			return false, nil
		}
		return empty, err
	}
	err = guard.Isolate(func() (err error) {
		empty, err = checker.IsEmpty(ctx)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("store method IsEmpty: %w", err)
	}
	return empty, nil
}

// savesNoRows is isEmpty for a backend that has only Save. It returns errNotEmpty for a large output.
func savesNoRows(ctx context.Context, backend Backend, partitions int) (bool, error) {
	outputs, err := saveAll(ctx, backend, partitions)
	if err != nil {
		return false, err
	}
	bySize := func(a, b *output) int { return a.size - b.size }
	smallest, largest := slices.MinFunc(outputs, bySize).size, slices.MaxFunc(outputs, bySize).size
	differs := func(o *output) bool { return !bytes.Equal(o.digest.Sum(nil), outputs[0].digest.Sum(nil)) }
	switch {
	case largest == 0, partitions > 1 && !slices.ContainsFunc(outputs, differs):
		return true, nil
	case smallest == 0, largest > maxHeaderBytes, largest-smallest > maxHeaderSpread:
		return false, nil
	}

	first, firstErr := save(ctx, backend, partitions)
	if outputs, err = saveAll(ctx, backend, partitions); err != nil {
		return false, err
	}
	last, lastErr := save(ctx, backend, partitions+1)
	isHeader := func(index int) bool { // for a backend that refuses a partition which does not exist
		return partitions > 1 && differsOnlyInIndex(outputs[0].start, outputs[index].start, index)
	}
	if firstErr == nil && lastErr == nil {
		samples := headerSamples{first.start, last.start}
		outputs = append(outputs, first)
		isHeader = func(index int) bool { return samples.match(outputs[index].start, outputs[index+1].start) }
	}
	for index := range partitions {
		if !isHeader(index) {
			return false, ctx.Err()
		}
	}
	return true, nil
}

// saveAll saves every partition. It stops at the first error.
func saveAll(ctx context.Context, backend Backend, partitions int) ([]*output, error) {
	outputs := make([]*output, partitions)
	saves, ctx := errgroup.WithContext(ctx)
	saves.SetLimit(parallelSaves)
	for index := range outputs {
		saves.Go(func() (err error) {
			if err = ctx.Err(); err == nil {
				outputs[index], err = save(ctx, backend, index)
			}
			return err
		})
	}
	return outputs, saves.Wait()
}

// save saves one partition. It returns errNotEmpty for more than maxEmptyBytes.
func save(ctx context.Context, backend Backend, index int) (*output, error) {
	o := &output{digest: sha256.New()}
	err := guard.Isolate(func() error { return backend.Save(ctx, index, o) })
	if o.size > maxEmptyBytes {
		return nil, errNotEmpty
	} else if err != nil {
		return nil, fmt.Errorf("store method Save: %w", err)
	}
	return o, nil
}

// output describes what Save has written.
type output struct {
	size   int
	digest hash.Hash
	start  []byte // the first maxHeaderBytes
}

func (o *output) Write(b []byte) (int, error) {
	if o.size += len(b); o.size > maxEmptyBytes {
		return 0, errNotEmpty
	}
	o.start = append(o.start, b[:min(len(b), maxHeaderBytes-len(o.start))]...)
	return o.digest.Write(b)
}
