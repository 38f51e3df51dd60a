package raftstore

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"runtime/debug"
)

// Bbolt believes what a file says, on goroutines of its own as well: a damaged page may have it
// read what is not there, walk in a circle for ever, or write over what it takes for free. So
// its pages are read here first, where Go's own bounds checks find all that lies elsewhere than
// it may: verifyPages panics then, and is for contained alone. A recover around bbolt does not do: it
// ends no endless walk, and reaches no other goroutine. Nor does it notice that bbolt silently goes
// back by one transaction, which may be a vote, when the newest meta page is damaged.
//
// Upstream: https://github.com/etcd-io/bbolt/issues/446, open as of v1.5.0. It may go when
// bbolt opens no damaged file, or returns an error for it.

// A page of bbolt begins with its number, flags, a count, and how many pages it goes on for. Then
// the first two describe a transaction, one lists free pages, and the others have
// an element for each key, which says where its bytes are from there on.
const (
	pageHeader  = 16
	elementSize = 16
	branchPage  = 0x01
	leafPage    = 0x02
	listPage    = 0x10
	manyFree    = 0xffff     // a count of free pages: the list begins with it
	noList      = ^uint64(0) // the free pages are in no list
	isBucket    = 0x01       // the flag of a leaf's element
	bucketHead  = 16         // of a bucket's value: its root, 0 when that page follows, and a counter
)

// pages is a walk over the pages of a file.
type pages struct {
	file []byte
	size uint64 // of a page
	seen []bool
}

func u16(b []byte) uint64 { return uint64(binary.NativeEndian.Uint16(b)) }
func u32(b []byte) uint64 { return uint64(binary.NativeEndian.Uint32(b)) }
func u64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }

// verifyPages verifies what both descriptions say of the last transactions, and that every page of
// the last one is named once and holds what it says.
func verifyPages(file []byte) error {
	p := pages{file: file, size: u32(file[pageHeader+8:])}
	var last []byte
	for i := range uint64(2) {
		meta := file[i*p.size+pageHeader:][:64]
		sum := fnv.New64a()
		_, _ = sum.Write(meta[:56]) // never fails
		if sum.Sum64() != u64(meta[56:]) {
			return fmt.Errorf("page %d, which says what was written last, does not match its checksum", i)
		}
		if last == nil || u64(meta[48:]) > u64(last[48:]) {
			last = meta
		}
	}
	root, list, n := u64(last[16:]), u64(last[32:]), u64(last[40:])
	if has := uint64(len(file)) / p.size; has < n {
		return fmt.Errorf("the file has %d pages and should have %d", has, n)
	}
	p.seen = make([]bool, n)
	p.seen[0], p.seen[1] = true, true
	if list != noList {
		if err := p.free(list); err != nil {
			return err
		}
	}
	return p.tree(root, true)
}

// mark notes n pages, each of which may be named once.
func (p *pages) mark(id, n uint64) error {
	for ; n > 0; id, n = id+1, n-1 {
		if p.seen[id] {
			return fmt.Errorf("page %d is named twice", id)
		}
		p.seen[id] = true
	}
	return nil
}

// page returns a page, with those that it goes on for.
func (p *pages) page(id uint64) ([]byte, error) {
	if err := p.mark(id, 1); err != nil {
		return nil, err
	}
	b := p.file[id*p.size:]
	if u64(b) != id {
		return nil, fmt.Errorf("page %d says that it is page %d", id, u64(b))
	}
	more := u32(b[12:])
	end := (1 + more) * p.size
	return b[:end:end], p.mark(id+1, more)
}

// free notes the pages that are listed as free.
func (p *pages) free(list uint64) error {
	b, err := p.page(list)
	if err != nil {
		return err
	}
	if u16(b[8:]) != listPage {
		return fmt.Errorf("page %d lists no free pages", list)
	}
	n, ids := u16(b[10:]), b[pageHeader:]
	if n == manyFree {
		n, ids = u64(ids), ids[8:]
	}
	for ; n > 0 && err == nil; n, ids = n-1, ids[8:] {
		err = p.mark(u64(ids), 1)
	}
	return err
}

// tree verifies a page and those below it. There are buckets at the root only.
func (p *pages) tree(id uint64, root bool) error {
	b, err := p.page(id)
	if err == nil {
		err = p.elements(b, root)
	}
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	return nil
}

func (p *pages) elements(b []byte, root bool) (err error) {
	flags, count := u16(b[8:]), u16(b[10:])
	if flags != leafPage && (flags != branchPage || count == 0) {
		return fmt.Errorf("it is of no tree: its flags are %#x, and it has %d keys", flags, count)
	}
	for i := uint64(0); i < count && err == nil; i++ {
		e := b[pageHeader+elementSize*i:]
		if flags == branchPage {
			_ = e[u32(e):][:u32(e[4:])] // the key
			err = p.tree(u64(e[8:]), root)
			continue
		}
		value := e[u32(e[4:]):][u32(e[8:]):][:u32(e[12:])]
		switch {
		case u32(e)&isBucket == 0:
		case !root:
			err = fmt.Errorf("key %d is a bucket in a bucket", i)
		case u64(value) != 0:
			err = p.tree(u64(value), false)
		default:
			err = p.elements(value[bucketHead:], false)
		}
	}
	return err
}

// contained returns the error of a call into a library, also where a damaged file
// makes it panic or touch memory that is not there: the process that embeds this
// node goes on.
//
// Upstream: https://github.com/etcd-io/bbolt/issues/447, closed without a change as of v1.5.0.
// It may go when bbolt returns errors.
func contained(call func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it is damaged: %v", p)
		}
	}()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	return call()
}
