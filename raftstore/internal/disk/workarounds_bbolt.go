package disk

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"runtime/debug"
)

// A node starts only on a log file that is structurally intact and holds its newest transaction.
// This file checks that invariant against bbolt's file format. The checks rely on Go's bounds checks,
// so callers run verifyPages inside catchPanic.
//
// Upstream: Open in db.go, as of v1.5.1. Remove this check when Open can verify the whole file.

// A bbolt page starts with a header: the page ID, flags, an element count and the number of overflow pages.
// Pages 0 and 1 are meta pages, which describe the last two transactions. One page holds the free list.
// Branch and leaf pages have one element per key, which holds the offset and size of the key's data.
const (
	pageHeaderSize   = 16
	elementSize      = 16
	branchPage       = 0x01
	leafPage         = 0x02
	freeListPage     = 0x10
	overflowCount    = 0xffff     // as a free list's count: the real count is the list's first item
	noFreeList       = ^uint64(0) // as the free list's page ID: the file stores no free list
	bucketFlag       = 0x01       // flag of a leaf element whose value is a bucket
	bucketHeaderSize = 16         // a bucket's root page ID (0 if the page is inline) and sequence number
)

// Byte offsets of the fields of a meta page, counted from the end of its page header.
const (
	metaPageSizeOffset  = 8
	metaRootOffset      = 16
	metaFreeListOffset  = 32
	metaPageCountOffset = 40
	metaTxIDOffset      = 48
	metaChecksumOffset  = 56 // the checksum covers all bytes before it
	metaSize            = 64
)

// Byte offsets of the fields of a page header. The page ID comes first.
const (
	pageFlagsOffset    = 8
	pageCountOffset    = 10
	pageOverflowOffset = 12
)

// pageWalker visits the pages of a bbolt file, and records which ones it has seen.
type pageWalker struct {
	file     []byte
	pageSize uint64 // in bytes
	seen     []bool
}

// u16, u32 and u64 read an integer in the machine's byte order, which bbolt uses.
func u16(b []byte) uint64 { return uint64(binary.NativeEndian.Uint16(b)) }
func u32(b []byte) uint64 { return uint64(binary.NativeEndian.Uint32(b)) }
func u64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }

// verifyPages checks the checksums of both meta pages. It then checks that every page of the newest
// transaction is well formed and referenced only once.
func verifyPages(file []byte) error {
	w := pageWalker{file: file, pageSize: u32(file[pageHeaderSize+metaPageSizeOffset:])}
	var newest []byte
	for i := range uint64(2) {
		meta := file[i*w.pageSize+pageHeaderSize:][:metaSize]
		sum := fnv.New64a()
		_, _ = sum.Write(meta[:metaChecksumOffset]) // writing to a hash never fails
		if sum.Sum64() != u64(meta[metaChecksumOffset:]) {
			return fmt.Errorf("meta page %d does not match its checksum", i)
		}
		if newest == nil || u64(meta[metaTxIDOffset:]) > u64(newest[metaTxIDOffset:]) {
			newest = meta
		}
	}
	root := u64(newest[metaRootOffset:])
	freeListID := u64(newest[metaFreeListOffset:])
	wantPages := u64(newest[metaPageCountOffset:])
	if filePages := uint64(len(file)) / w.pageSize; filePages < wantPages {
		return fmt.Errorf("the file has %d pages and should have %d", filePages, wantPages)
	}
	w.seen = make([]bool, wantPages)
	w.seen[0], w.seen[1] = true, true // the meta pages
	if freeListID != noFreeList {
		if err := w.markFreeList(freeListID); err != nil {
			return err
		}
	}
	return w.verifyTree(root, true)
}

// mark records n consecutive pages as seen. It returns an error if one was seen before.
func (w *pageWalker) mark(id, n uint64) error {
	for ; n > 0; id, n = id+1, n-1 {
		if w.seen[id] {
			return fmt.Errorf("page %d is referenced twice", id)
		}
		w.seen[id] = true
	}
	return nil
}

// readPage marks and returns a page, including its overflow pages.
func (w *pageWalker) readPage(id uint64) ([]byte, error) {
	if err := w.mark(id, 1); err != nil {
		return nil, err
	}
	b := w.file[id*w.pageSize:]
	if u64(b) != id {
		return nil, fmt.Errorf("page %d has the ID %d in its header", id, u64(b))
	}
	overflow := u32(b[pageOverflowOffset:])
	end := (1 + overflow) * w.pageSize
	return b[:end:end], w.mark(id+1, overflow)
}

// markFreeList marks the free list's own page and the pages that it lists.
func (w *pageWalker) markFreeList(id uint64) error {
	b, err := w.readPage(id)
	if err != nil {
		return err
	}
	if u16(b[pageFlagsOffset:]) != freeListPage {
		return fmt.Errorf("page %d is not a free list", id)
	}
	n, ids := u16(b[pageCountOffset:]), b[pageHeaderSize:]
	if n == overflowCount {
		n, ids = u64(ids), ids[8:]
	}
	for ; n > 0 && err == nil; n, ids = n-1, ids[8:] {
		err = w.mark(u64(ids), 1)
	}
	return err
}

// verifyTree verifies a page and its descendants. Only the root bucket may contain other buckets.
func (w *pageWalker) verifyTree(id uint64, inRootBucket bool) error {
	b, err := w.readPage(id)
	if err == nil {
		err = w.verifyElements(b, inRootBucket)
	}
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	return nil
}

// verifyElements verifies the elements of a branch or leaf page, and the pages that they reference.
func (w *pageWalker) verifyElements(b []byte, inRootBucket bool) (err error) {
	flags, count := u16(b[pageFlagsOffset:]), u16(b[pageCountOffset:])
	if flags != leafPage && (flags != branchPage || count == 0) {
		return fmt.Errorf("not a valid branch or leaf page: flags %#x, %d keys", flags, count)
	}
	for i := uint64(0); i < count && err == nil; i++ {
		elem := b[pageHeaderSize+elementSize*i:]
		if flags == branchPage {
			keyOffset, keySize, childID := u32(elem), u32(elem[4:]), u64(elem[8:])
			_ = elem[keyOffset:][:keySize] // checks that the key lies within the page
			err = w.verifyTree(childID, inRootBucket)
			continue
		}
		elementFlags, keyOffset, keySize, valueSize := u32(elem), u32(elem[4:]), u32(elem[8:]), u32(elem[12:])
		value := elem[keyOffset:][keySize:][:valueSize]
		switch {
		case elementFlags&bucketFlag == 0: // an ordinary value
		case !inRootBucket:
			err = fmt.Errorf("key %d is a nested bucket", i)
		case u64(value) != 0: // a bucket with its own root page
			err = w.verifyTree(u64(value), false)
		default: // a bucket whose page is inline
			err = w.verifyElements(value[bucketHeaderSize:], false)
		}
	}
	return err
}

// catchPanic runs call and returns a panic or memory fault in it as an error. A failure in a library must not
// crash the process that embeds the node.
func catchPanic(call func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it is damaged: %v", p)
		}
	}()
	// The inner call turns memory faults into panics now. The deferred call restores the previous setting.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	return call()
}
