package main

import (
	"context"

	bolt "go.etcd.io/bbolt"
)

// With the bookmark, a restarted node fetches only the changes that it has missed, and notices if someone has replaced
// its file.

var bookmarkName = []byte("bookmark") // of the bucket and of its only key

func (b backend) Bookmark(context.Context) (bookmark string, err error) {
	err = b.db.View(func(tx *bolt.Tx) error {
		if bucket := tx.Bucket(bookmarkName); bucket != nil {
			bookmark = string(bucket.Get(bookmarkName))
		}
		return nil
	})
	return bookmark, err
}

func (b backend) SwapBookmark(_ context.Context, old, next string) error {
	return b.db.Update(func(tx *bolt.Tx) error {
		bucket, err := tx.CreateBucketIfNotExists(bookmarkName)
		if err != nil || string(bucket.Get(bookmarkName)) != old {
			return err
		}
		return bucket.Put(bookmarkName, []byte(next))
	})
}
