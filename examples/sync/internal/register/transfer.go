package register

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

// Synced reports whether the replica is a member of its current Config and holds every write that
// completed before that Config.
func (r *Replica) Synced(partition int) bool {
	p, err := r.partition(partition)
	if err != nil {
		return false
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.config.Has(r.self) && p.synced == p.config.Number
}

// Sync performs the state transfer for a partition: it copies the records of a majority of the old
// members. Each source has adopted this replica's Config, so later writes count this member in
// their quorums. Sync fails if too few members respond or the Config changes. The caller should
// then retry.
func (r *Replica) Sync(ctx context.Context, t Transport, partition int) error {
	p, err := r.partition(partition)
	if err != nil {
		return err
	}
	p.mu.RLock()
	config, done := p.config, p.synced == p.config.Number
	p.mu.RUnlock()
	switch {
	case !config.Has(r.self):
		return errNotSynced
	case done:
		return nil
	}
	copied := []Member{r.self} // its own records count as one source
	enough := func() bool {
		if r.disabled.oneSource && (len(copied) > 1 || slices.Contains(config.Old, r.self)) {
			return true
		}
		return majority(config.Old, func(m Member) bool { return slices.Contains(copied, m) })
	}
	var lastErr error
	for _, from := range config.Old {
		if from == r.self || enough() {
			continue
		}
		if err := r.copyFrom(ctx, t, from, partition, config.Number); err != nil {
			lastErr = err
			continue
		}
		copied = append(copied, from)
	}
	if !enough() {
		return fmt.Errorf("%w: %w", errNotSynced, lastErr)
	}
	if err := r.storage.Sync(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.config.Number != config.Number {
		return errNotSynced
	}
	p.synced = config.Number
	r.notifyChanged()
	return nil
}

// copyFrom compares versions with another member page by page, and fetches the newer records.
func (r *Replica) copyFrom(ctx context.Context, t Transport, from Member, partition int, number uint64) error {
	for after := ""; ; {
		q := &Request{Op: OpDigest, Partition: partition, ConfigNumber: number, Key: after}
		page, err := requestRecords(ctx, t, from, q)
		if err != nil || len(page) == 0 {
			return err
		}
		var wanted []string
		for i := range page {
			local, _, err := r.storage.Get(partition, page[i].Key)
			if err != nil {
				return err
			}
			if page[i].Version.Compare(local.Version) > 0 {
				wanted = append(wanted, page[i].Key)
			}
		}
		if err := r.fetchFrom(ctx, t, from, partition, number, wanted); err != nil {
			return err
		}
		after = page[len(page)-1].Key
	}
}

// fetchFrom copies the records of the given keys from another member, and waits until they are
// durable.
func (r *Replica) fetchFrom(
	ctx context.Context, t Transport, from Member, partition int, number uint64, keys []string,
) error {
	for len(keys) > 0 {
		q := &Request{Op: OpFetch, Partition: partition, ConfigNumber: number, Keys: keys}
		records, err := requestRecords(ctx, t, from, q)
		if err != nil || len(records) == 0 {
			return err
		}
		waits := make([]func() error, len(records))
		for i, record := range records {
			waits[i] = r.put(record)
		}
		for _, wait := range waits {
			err = errors.Join(err, wait())
		}
		if err != nil {
			return err
		}
		last := slices.Index(keys, records[len(records)-1].Key)
		if last < 0 {
			return errMalformed
		}
		keys = keys[last+1:]
	}
	return nil
}

// requestRecords sends an OpDigest or OpFetch request and validates the records in the response.
func requestRecords(ctx context.Context, t Transport, from Member, q *Request) ([]store.Record, error) {
	response, err := call(ctx, t, from, q)
	if err != nil {
		return nil, err
	}
	for i := range response.Records {
		if err := validateRecord(&response.Records[i], q.Partition); err != nil {
			return nil, err
		}
	}
	return response.Records, nil
}

// Drop deletes the records of a partition. It fails if the replica is a member of the partition.
func (r *Replica) Drop(partition int) error {
	p, err := r.partition(partition)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.config.Has(r.self) {
		return fmt.Errorf("register: cannot drop partition %d: this replica is a member", partition)
	}
	err = r.storage.Drop(partition)
	p.empty = err == nil
	return err
}
