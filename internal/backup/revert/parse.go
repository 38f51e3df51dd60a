package revert

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// bufferBytes is the size of the reads and writes of files and pipes.
const bufferBytes = 256 << 10

// maxLineBytes bounds the memory for a wrong file. A Formatter stays below half of it, which leaves jq room to indent.
const maxLineBytes = 32 << 20

var errLongLine = fmt.Errorf(`this is not a line of "clusterkit table changes", because it has more than %d MiB: `+
	"check the name of the file, and pass -c to jq", maxLineBytes>>20)

var errZeroByte = errors.New(`this is not a line of "clusterkit table changes", because the input is binary, ` +
	"or UTF-16 without a byte order mark: save it as UTF-8")

// parser decodes lines. It also takes a change that jq has spread over several.
type parser struct {
	source  *lineReader
	decoder *json.Decoder
	// sourceErr is the last error of source, other than io.EOF.
	sourceErr error
	// pending has what the decoder has read from the start of the current line, which has the number lineNumber.
	pending    []byte
	lineNumber int
	// consumed is how much of pending the last line takes.
	consumed int64
}

// newParser returns a parser for UTF-8, or for UTF-16 with a byte order mark.
func newParser(source io.Reader) *parser {
	text := setting.Decode(bufio.NewReaderSize(source, bufferBytes))
	p := &parser{source: &lineReader{text: bufio.NewReader(text)}, lineNumber: 1}
	p.decoder = json.NewDecoder(p)
	return p
}

// Read implements io.Reader for the decoder.
func (p *parser) Read(buffer []byte) (n int, err error) {
	if len(p.pending) > maxLineBytes {
		return 0, errLongLine
	}
	if n, err = p.source.Read(buffer); err != nil && !errors.Is(err, io.EOF) {
		p.sourceErr = err
	}
	p.pending = append(p.pending, buffer[:n]...)
	return n, err
}

// next returns the next line, or io.EOF.
func (p *parser) next() (l line, _ error) {
	p.lineNumber += bytes.Count(p.pending[:p.consumed], []byte("\n"))
	p.pending = p.pending[p.consumed:]
	start := p.decoder.InputOffset()
	err := p.decoder.Decode(&l)
	p.consumed = p.decoder.InputOffset() - start
	switch {
	case err == nil || errors.Is(err, io.EOF):
		return l, err
	case p.sourceErr != nil:
		return l, p.sourceErr
	case errors.Is(err, errLongLine):
		return l, p.locate(errLongLine)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return l, p.locate(errors.New("the input is cut off: list the changes again"))
	case bytes.IndexByte(p.pending, 0) >= 0:
		return l, p.locate(errZeroByte)
	}
	return l, p.locate(fmt.Errorf(`this is not a line of "clusterkit table changes" (%.200w): `+
		"keep whole lines, as grep -h and jq 'select(...)' do", err))
}

// locate adds the number of the line that next has read last to an error.
func (p *parser) locate(err error) error {
	space := p.pending[:len(p.pending)-len(bytes.TrimLeft(p.pending, " \t\r\n"))]
	return fmt.Errorf("line %d: %w", p.lineNumber+bytes.Count(space, []byte("\n")), err)
}

// lineReader drops the byte order marks at the start of a line, which remain where cat has joined files.
type lineReader struct {
	text *bufio.Reader
	// rest is the unread part of the last piece of a line, and err has followed that piece.
	rest []byte
	err  error
}

// Read implements io.Reader.
func (r *lineReader) Read(buffer []byte) (int, error) {
	if len(r.rest) == 0 {
		isInLine := errors.Is(r.err, bufio.ErrBufferFull)
		if r.err != nil && !isInLine {
			return 0, r.err
		}
		if r.rest, r.err = r.text.ReadSlice('\n'); !isInLine {
			r.rest = bytes.TrimLeft(r.rest, "\ufeff")
		}
	}
	n := copy(buffer, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
