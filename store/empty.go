package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// Telling whether a database is empty
//
// Only the backend can read the output of Save, and an empty partition may have a header. But a key is in only one
// partition, so if all outputs are the same, none has a row.
//
// Suppose instead that the header has the partition's number, or the time. The store then also saves the partition after
// the last one, which has no key. A row would add more to that output than other digits, and would make it longer.

const (
	// maxEmptyBytes ends the search early in a large database.
	maxEmptyBytes = 16 << 20
	// minPageBytes is the least that a format with fixed pages writes, such as tar. A row may not make that longer.
	minPageBytes = 512
	// parallelSaves is how many partitions the search saves at a time.
	parallelSaves = 16
)

var errNotEmpty = errors.New("the partition is not empty")

// EmptyChecker is a [Backend] that says whether it has any data. A node asks before it first joins a cluster, which
// would overwrite those rows. Without this method it compares what Save writes for each partition, and for the one after
// the last. That suits a format with any header of less than 512 bytes, or a longer one in which only digits vary.
type EmptyChecker interface {
	// IsEmpty reports whether no partition has data. The bookmark does not count.
	IsEmpty(ctx context.Context) (bool, error)
}

// isEmpty reports whether a backend has no rows. It changes nothing.
func isEmpty(ctx context.Context, backend Backend, partitions int) (empty bool, err error) {
	if checker, ok := backend.(EmptyChecker); ok {
		err := guard.Isolate(func() (err error) {
			empty, err = checker.IsEmpty(ctx)
			return err
		})
		if err != nil {
			return false, fmt.Errorf("store method IsEmpty: %w", err)
		}
		return empty, nil
	}

	outputs, err := summarizeAll(ctx, backend, partitions)
	if errors.Is(err, errNotEmpty) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	hasNoHeader := slices.ContainsFunc(outputs, func(s summary) bool { return s.size == 0 })
	if areAllSame := len(slices.Compact(slices.Clone(outputs))) == 1; hasNoHeader || (areAllSame && partitions > 1) {
		return areAllSame, nil
	}
	// A backend may refuse that partition. Its outputs differ, so they count as rows.
	empties, err := summarize(ctx, backend, partitions)
	return err == nil && !slices.ContainsFunc(outputs, empties.lacksRowsOf), ctx.Err()
}

// summary describes the output of Save.
type summary struct {
	size                  int
	digest, withoutDigits [sha256.Size]byte
}

// lacksRowsOf reports whether an output has more than s, which is that of an empty partition with a higher number.
func (s summary) lacksRowsOf(other summary) bool {
	hasSameText := other.withoutDigits == s.withoutDigits
	fitsInHeader := other.size <= s.size && s.size < minPageBytes
	return !hasSameText && !fitsInHeader
}

// summarizeAll saves every partition. It stops at the first error.
func summarizeAll(ctx context.Context, backend Backend, partitions int) ([]summary, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	outputs := make([]summary, partitions)
	var saves sync.WaitGroup
	for first := range parallelSaves {
		saves.Go(func() {
			for index := first; index < partitions && ctx.Err() == nil; index += parallelSaves {
				var err error
				if outputs[index], err = summarize(ctx, backend, index); err != nil {
					cancel(err)
				}
			}
		})
	}
	saves.Wait()
	return outputs, context.Cause(ctx)
}

// summarize saves one partition. It returns errNotEmpty for more than maxEmptyBytes.
func summarize(ctx context.Context, backend Backend, index int) (summary, error) {
	w := &summaryWriter{digest: sha256.New(), withoutDigits: sha256.New()}
	err := guard.Isolate(func() error { return backend.Save(ctx, index, w) })
	if w.size > maxEmptyBytes {
		return summary{}, errNotEmpty
	} else if err != nil {
		return summary{}, fmt.Errorf("store method Save: %w", err)
	}
	return summary{w.size, [sha256.Size]byte(w.digest.Sum(nil)), [sha256.Size]byte(w.withoutDigits.Sum(nil))}, nil
}

// summaryWriter computes the fields of a summary.
type summaryWriter struct {
	size                  int
	digest, withoutDigits hash.Hash
}

func (w *summaryWriter) Write(b []byte) (int, error) {
	if w.size += len(b); w.size > maxEmptyBytes {
		return 0, errNotEmpty
	}
	isDigit := func(c byte) bool { return ('0' <= c && c <= '9') || c == '.' } // A whole second has no point.
	_, _ = w.withoutDigits.Write(slices.DeleteFunc(slices.Clone(b), isDigit))  // A hash never fails.
	return w.digest.Write(b)
}
