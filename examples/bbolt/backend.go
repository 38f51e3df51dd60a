package main

import (
	"context"
	"encoding/gob"
	"errors"
	"io"
	"strconv"

	bolt "go.etcd.io/bbolt"

	"github.com/skshohagmiah/clusterkit/store"
)

// backend has one bucket for each partition. A change is the new value of its key, or empty for a delete.
type backend struct{ db *bolt.DB }

func (b backend) Apply(_ context.Context, changes []store.Change) error {
	return b.db.Update(func(tx *bolt.Tx) error {
		for _, c := range changes {
			rows, err := tx.CreateBucketIfNotExists([]byte(strconv.Itoa(c.Partition)))
			if err == nil && len(c.Data) == 0 {
				err = rows.Delete([]byte(c.Key))
			} else if err == nil {
				err = rows.Put([]byte(c.Key), c.Data)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (b backend) Save(_ context.Context, partition int, to io.Writer) error {
	encoder := gob.NewEncoder(to)
	return withRows(b.db.View, partition, func(rows *bolt.Bucket) error {
		return rows.ForEach(func(key, value []byte) error {
			return encoder.Encode(store.Change{Partition: partition, Key: string(key), Data: value})
		})
	})
}

// Load uses many transactions, because the other partitions wait for each.
func (b backend) Load(ctx context.Context, partition int, from io.Reader) error {
	var batch []store.Change
	decoder, err := gob.NewDecoder(from), b.Drop(ctx, partition)
	for err == nil {
		var row store.Change
		if err = decoder.Decode(&row); errors.Is(err, io.EOF) {
			return b.Apply(ctx, batch)
		}
		if batch = append(batch, row); err == nil && len(batch) == 1000 {
			batch, err = nil, b.Apply(ctx, batch)
		}
	}
	return err
}

func (b backend) Drop(_ context.Context, partition int) error {
	return withRows(b.db.Update, partition, func(rows *bolt.Bucket) error {
		return rows.Tx().DeleteBucket([]byte(strconv.Itoa(partition)))
	})
}

// withRows calls f in a transaction, unless the partition has no bucket.
func withRows(transact func(func(*bolt.Tx) error) error, partition int, f func(*bolt.Bucket) error) error {
	return transact(func(tx *bolt.Tx) error {
		if rows := tx.Bucket([]byte(strconv.Itoa(partition))); rows != nil {
			return f(rows)
		}
		return nil
	})
}
