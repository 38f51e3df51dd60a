package tableimport

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/setting"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const (
	// A batch ends when it has batchLines lines or batchBytes bytes. The node makes one write for each partition of a
	// batch, so these are large. One more chunk and one longest line still fit the limits of a request.
	batchLines = 16 << 10
	batchBytes = 7 << 20
	// maxBatchDelay is how long a line waits for the rest of its batch, if the input is slow.
	maxBatchDelay = 200 * time.Millisecond
	// chunkBytes is the most that the reader of setting.Decode returns in one call.
	chunkBytes = 4 << 10
	// readBytes is the size of the reads from the input.
	readBytes = 256 << 10
)

var errLongLine = fmt.Errorf("it has more than %d MiB: give JSON Lines, which has one object in each line. "+
	`"jq -c '.[]'" converts a JSON array`, tableapi.MaxImportLineBytes>>20)

// batcher divides an input into batches of whole lines in UTF-8.
type batcher struct {
	// chunks holds the next batch while the node writes the current one. It is closed at the end of the input.
	chunks chan []byte
	// readErr is set before chunks is closed. It is io.EOF after a complete input.
	readErr error
	// partial is the beginning of the next line. Invariant: it has no line break.
	partial []byte
	// err ends the input after the lines that next has returned.
	err error
}

// newBatcher starts to read the input, until ctx is done. Run does not wait for that goroutine, because a read from
// a pipe cannot be interrupted.
func newBatcher(ctx context.Context, input io.Reader) *batcher {
	b := &batcher{chunks: make(chan []byte, batchBytes/chunkBytes)}
	text := setting.Decode(bufio.NewReaderSize(input, readBytes))
	new(sync.WaitGroup).Go(func() { b.read(ctx, text) })
	return b
}

func (b *batcher) read(ctx context.Context, text io.Reader) {
	for b.readErr == nil {
		chunk := make([]byte, chunkBytes)
		var n int
		n, b.readErr = text.Read(chunk)
		select {
		case b.chunks <- chunk[:n]:
		case <-ctx.Done():
			return
		}
	}
	close(b.chunks)
}

// next returns one or more lines, each with its line break. An error concerns the line that follows those of the
// earlier calls. It is io.EOF at the end of the input.
func (b *batcher) next(ctx context.Context) ([]byte, error) {
	var (
		pieces      [][]byte
		lines, size int
		overdue     <-chan time.Time
	)
	for b.err == nil && lines < batchLines && size < batchBytes {
		select {
		case chunk, isOpen := <-b.chunks:
			if !isOpen {
				chunk = b.end()
			}
			start, rest := b.cut(chunk)
			if len(rest) == 0 {
				continue
			}
			pieces = append(pieces, start, rest)
			lines += bytes.Count(rest, lineBreak)
			size += len(start) + len(rest)
			if overdue == nil {
				overdue = time.After(maxBatchDelay)
			}
		case <-overdue:
			return bytes.Join(pieces, nil), nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if lines == 0 {
		return nil, b.err
	}
	return bytes.Join(pieces, nil), nil
}

var lineBreak = []byte("\n")

// end notes the end of the input, and returns the line break that its last line may lack.
func (b *batcher) end() []byte {
	b.err = b.readErr
	if b.err == io.EOF && len(b.partial) > 0 {
		return lineBreak
	}
	return nil
}

// cut returns the lines that end in a chunk, as their start from earlier chunks and the rest. It keeps what follows.
func (b *batcher) cut(chunk []byte) (start, rest []byte) {
	first, _, endsLine := bytes.Cut(chunk, lineBreak)
	switch {
	case len(b.partial)+len(first) > tableapi.MaxImportLineBytes:
		b.err = errLongLine
	case endsLine:
		end := bytes.LastIndexByte(chunk, '\n') + 1
		start, rest, b.partial = b.partial, chunk[:end], chunk[end:len(chunk):len(chunk)]
	default:
		b.partial = append(b.partial, chunk...)
	}
	return start, rest
}
