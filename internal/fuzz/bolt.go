package fuzz

import (
	"bytes"
	"encoding/binary"
	"os"
)

// BeyondItsPage returns a file of bbolt in which the last value of every page of
// values is said to end one byte behind the page: too far for what looks at a file
// before bbolt does, and harmless to who reads it all the same.
func BeyondItsPage(file []byte) []byte {
	const (
		header, element               = 16, 16
		flags, count, overflow        = 8, 10, 12
		position, key, value          = 4, 8, 12
		values                 uint16 = 2
	)
	file = bytes.Clone(file)
	page := os.Getpagesize()
	for at := 2 * page; at+page < len(file); at += page {
		p := file[at:]
		n := int(binary.NativeEndian.Uint16(p[count:]))
		//#nosec G115 -- a page's number
		if binary.NativeEndian.Uint64(p) != uint64(at/page) ||
			binary.NativeEndian.Uint16(p[flags:]) != values || n == 0 {
			continue
		}
		ends := (1 + int(binary.NativeEndian.Uint32(p[overflow:]))) * page
		own := header + (n-1)*element
		begins := own + int(binary.NativeEndian.Uint32(p[own+position:])) +
			int(binary.NativeEndian.Uint32(p[own+key:]))
		binary.NativeEndian.PutUint32(p[own+value:], uint32(ends-begins+1)) //#nosec G115 -- a page has some KiB
	}
	return file
}
