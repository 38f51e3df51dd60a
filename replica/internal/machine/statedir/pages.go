package statedir

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
)

// Pages reads an archive from start to end, for a receiver that may ask for a page again. It checks the files as
// Extract would, because a backup is extracted only when the original is gone. It is not safe for concurrent use.
type Pages struct {
	archive *Archive
	// checked is the length of the prefix that has been read. It ends within the file with the index file, and digest
	// covers the start of that.
	checked int64
	file    int
	digest  *xxhash.Digest
}

// Pages returns a new reader of the archive's pages.
func (a *Archive) Pages() *Pages {
	return &Pages{archive: a, digest: xxhash.New()}
}

// Read returns up to maxBytes from an offset, and whether the archive ends with them. The offset must not be beyond the
// pages so far. The error is ErrCorrupt if a file has changed since Scan. After an error, Read must not be called.
func (p *Pages) Read(offset uint64, maxBytes int) (page []byte, isLast bool, err error) {
	start := int64(offset) //#nosec G115 -- a negative result is refused
	if start < 0 || start > p.checked {
		return nil, false, fmt.Errorf("the offset %d is beyond the %d bytes that have been read", offset, p.checked)
	}
	size := p.archive.Size()
	page = make([]byte, min(int64(maxBytes), size-start))
	if _, err := p.archive.ReadAt(page, start); err != nil {
		return nil, false, err
	}
	end := start + int64(len(page))
	p.checked = max(p.checked, min(end, int64(len(p.archive.encoded))))
	for ; p.file < len(p.archive.Files) && p.checked <= end; p.file++ {
		file, fileEnd := p.archive.Files[p.file], p.archive.ends[p.file]
		through := min(fileEnd, end)
		_, _ = p.digest.Write(page[p.checked-start : through-start]) // It never fails.
		if p.checked = through; through < fileEnd {
			break
		}
		if !file.IsDir && p.digest.Sum64() != file.Sum {
			return nil, false, fmt.Errorf("%w: %s has changed since it was saved", ErrCorrupt, file.Path)
		}
		p.digest.Reset()
	}
	return page, end == size, nil
}
