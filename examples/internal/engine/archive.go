package engine

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/ring"
)

// putAtOnce is how many commands a piece of a backup is put back by at a time.
const putAtOnce = 16

// archive has the keys of a log in "clusterkit backup". A piece is a run of operations, and each
// key as it was at some moment meanwhile.
type archive struct {
	ck  *clusterkit.ClusterKit
	log *replica.Log
}

var _ clusterkit.Archive = (*archive)(nil)

// Open is of clusterkit.Store.
func (a *archive) Open(clusterkit.Options) error { return nil }

// Run is of clusterkit.Store.
func (a *archive) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Export is of clusterkit.Archive. From is a partition, and the key after which to go on.
func (a *archive) Export(ctx context.Context, from string) (piece json.RawMessage, next string, err error) {
	index, key, _ := strings.Cut(from, "/")
	partition, wrong := strconv.Atoi("0" + index)
	after, err := base64.RawURLEncoding.DecodeString(key)
	t := a.ck.Snapshot()
	count := len(t.Partitions)
	if wrong != nil || err != nil || partition >= count {
		return nil, "", fmt.Errorf("%w: %q is no place in a backup of %d partitions",
			clusterkit.ErrInvalid, from, count)
	}
	hash, wrong := ring.ParseHash(t.Hash)
	keys, err := ring.NewLocator(hash, count)
	if err := errors.Join(wrong, err); err != nil {
		return nil, "", err
	}
	run, err := a.log.Read(ctx, keys.Key(partition), ops.PageQuery(string(after)))
	if err != nil {
		return nil, "", Told(err)
	}
	last, own := "", []byte(nil) // a copy may have keys of another one, as they were before a split
	for len(run) > 0 {
		o, rest, _ := ops.Next(run) // as a machine has written them
		last = string(o.Key)
		if p, err := a.ck.GetPartition(last); err == nil && p.Index == partition {
			own = append(own, run[:len(run)-len(rest)]...)
		}
		run = rest
	}
	if last != "" {
		next = fmt.Sprintf("%d/%s", partition, base64.RawURLEncoding.EncodeToString([]byte(last)))
	} else if partition+1 < len(a.ck.Snapshot().Partitions) {
		next = strconv.Itoa(partition + 1)
	}
	piece, err = json.Marshal(own)
	return piece, next, err
}

// Import is of clusterkit.Archive.
func (a *archive) Import(ctx context.Context, piece json.RawMessage) error {
	var run []byte
	if err := json.Unmarshal(piece, &run); err != nil {
		return fmt.Errorf("%w: this is no piece of a backup of keys: %w", clusterkit.ErrInvalid, err)
	}
	if _, err := ops.Count(run); err != nil {
		return fmt.Errorf("%w: this is no piece of a backup of keys: %w", clusterkit.ErrInvalid, err)
	}
	var putting sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	turns := make(chan struct{}, putAtOnce)
	put := func(run []byte) {
		turns <- struct{}{}
		putting.Go(func() {
			defer func() { <-turns }()
			o, _, _ := ops.Next(run)
			if _, err := a.log.Do(ctx, string(o.Key), run); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	a.sort(run, put)
	putting.Wait()
	return errors.Join(errs...)
}

// sort calls put with the operations of a run: as many of a partition together as a command has.
func (a *archive) sort(run []byte, put func(run []byte)) {
	type together struct {
		run []byte
		n   int
	}
	parts := make(map[int]together)
	for len(run) > 0 {
		o, rest, _ := ops.Next(run)
		op := run[:len(run)-len(rest)]
		run = rest
		p, err := a.ck.GetPartition(string(o.Key))
		if err != nil {
			put(op) // which says so
			continue
		}
		t := parts[p.Index]
		if t.n == ops.Most || t.n > 0 && len(t.run)+len(op) > ops.MaxPage {
			put(t.run)
			t = together{}
		}
		parts[p.Index] = together{append(t.run, op...), t.n + 1}
	}
	for _, t := range parts {
		put(t.run)
	}
}
