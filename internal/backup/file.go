package backup

// This file writes and reads the files of "clusterkit backup".
//
// A file is a sequence of JSON values, one per line: a header, any number of chunks, and a trailer.
// The trailer holds the number of metadata keys and chunks, and the SHA-256 of all preceding lines.
//
// Each value is an object. The reader skips any text before the first "{" of a line, because kubectl, ssh and "2>&1"
// add messages to a file. The checksum shows whether the rest is whole.

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"net"
	"regexp"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// fileFormat is the version that the CLI writes, and the only one that it reads.
const fileFormat = 2

var (
	// ErrDamaged means that a file is truncated, corrupt or not a backup.
	ErrDamaged = errors.New("the backup is truncated or corrupt")
	// ErrUnsupported means that a file has a version that this build cannot restore.
	ErrUnsupported = errors.New("this build cannot restore the backup")
	// errSeveralBackups means that only the operator knows which backup in a file is the right one.
	errSeveralBackups = errors.New("the file has more than one backup")
)

// Header is the first value in a file. It omits nodes, partition assignments and Raft state, so
// that the backup can be restored into any cluster.
type Header struct {
	Format    int                  `json:"format"` // set by NewWriter
	ClusterID string               `json:"cluster_id"`
	Version   uint64               `json:"version"` // topology version
	Created   time.Time            `json:"created"` // when the backup began
	Settings  api.SettingsDocument `json:"settings"`
	Data      map[string][]byte    `json:"data"` // the replicated metadata
	// Revision bounds the fencing tokens that the cluster had issued when the backup began.
	Revision uint64 `json:"revision,omitempty"`
	// Store is set if the backup has a store of package store.
	Store *storebackup.Layout `json:"store,omitempty"`
	// OmitsOwnStore reports that the program had a store of its own that only uses the hooks.
	OmitsOwnStore bool `json:"omits_own_store,omitempty"`
	// OnlyPartitions is set in a file that only ends a gap of an archive. It has no settings and no metadata.
	OnlyPartitions []int `json:"only_partitions,omitempty"`
}

// Chunk is one page of the data of the tables and state machines, or one piece of the store.
type Chunk struct {
	Store string          `json:"store"`
	Data  json.RawMessage `json:"data"`
}

type trailer struct {
	Keys   int    `json:"keys"`
	Chunks int    `json:"chunks"`
	SHA256 string `json:"sha256"`
}

// A Writer writes one file. It is not safe for concurrent use.
type Writer struct {
	out     io.Writer // also writes to sum
	encoder *json.Encoder
	sum     hash.Hash
	trailer trailer
}

// NewWriter writes header to w, and returns a Writer for the rest of the file.
func NewWriter(w io.Writer, header Header) (*Writer, error) {
	header.Format = fileFormat
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	encoder := json.NewEncoder(out)
	if err := encoder.Encode(header); err != nil {
		return nil, err
	}
	return &Writer{out: out, encoder: encoder, sum: sum, trailer: trailer{Keys: len(header.Data)}}, nil
}

// Add writes one chunk, whose data must be valid JSON.
func (w *Writer) Add(chunk Chunk) error {
	w.trailer.Chunks++
	if bytes.IndexByte(chunk.Data, '\n') >= 0 {
		return w.encoder.Encode(chunk) // It puts the data on one line, but is slow.
	}
	store, _ := json.Marshal(chunk.Store) // A string always has a JSON form.
	line := net.Buffers{fmt.Appendf(nil, `{"store":%s,"data":`, store), chunk.Data, []byte("}\n")}
	_, err := line.WriteTo(w.out)
	return err
}

// Finish writes the trailer. Read refuses a file without it, so do not call Finish after an error.
func (w *Writer) Finish() error {
	w.trailer.SHA256 = hex.EncodeToString(w.sum.Sum(nil))
	return w.encoder.Encode(map[string]trailer{"end": w.trailer})
}

// maxLineBytes limits the memory of Read. The longest valid line is
// a header with all custom data in base64.
const maxLineBytes = 4*topology.MaxDataBytes + 16<<20

// Read makes one pass over a file, and returns its header and its checksum in hexadecimal. It calls onChunk for
// each chunk, before it has verified the file, and stops at the first error. The chunk's data need not be JSON then,
// and is valid only during the call. The file may be compressed with gzip, or be in UTF-16. An invalid file results in
// ErrDamaged or ErrUnsupported.
func Read(file io.Reader, onChunk func(Chunk) error) (header Header, checksum string, err error) {
	header, lines, err := readHeader(file)
	if err != nil {
		return header, "", err
	}
	checksum, err = readChunks(lines, len(header.Data), onChunk)
	return header, checksum, err
}

// readHeader is the first half of Read, and readChunks is the second.
func readHeader(file io.Reader) (header Header, lines *recordScanner, err error) {
	if file, err = decompress(file); err != nil {
		return header, nil, notBackup(err)
	}
	text := bufio.NewReader(file)
	mark, _ := text.Peek(2) // The scanner meets an error again.
	lines = &recordScanner{isUTF16: string(mark) == "\xff\xfe" || string(mark) == "\xfe\xff"}
	if file = text; !bytes.HasPrefix(mark, []byte("{")) { // Decode reads in small pieces.
		file = setting.Decode(text)
	}
	lines.lines = newLineScanner(file)
	var firstErr error // Messages before the header may have braces too.
	for records := 0; records < maxRecordsBeforeHeader && lines.scan(); records++ {
		if header, err = parseHeader(lines.record); err == nil || bytes.HasPrefix(lines.record, headerStart) {
			return header, lines, err
		}
		firstErr = cmp.Or(firstErr, err)
	}
	if firstErr == nil || errors.Is(lines.err(), errTextBeforeGzip) {
		firstErr = notBackup(cmp.Or(lines.err(), errNoRecord))
	}
	return Header{}, nil, firstErr
}

// These limits make Read refuse another kind of file quickly.
const (
	// maxSkippedLines limits the lines in a row that have no record.
	maxSkippedLines = 1000
	// maxRecordsBeforeHeader limits the messages with a brace at the start.
	maxRecordsBeforeHeader = 20
)

var (
	headerStart = []byte(`{"format":`)

	errNoRecord       = errors.New("it does not begin with a line of JSON")
	errZeroByte       = errors.New("it is binary, or UTF-16 without a byte order mark, which iconv can convert")
	errTextBeforeGzip = errors.New("its compressed data follows lines of text, which you can remove with tail -n +N")
)

// recordScanner reads the JSON values of a file.
type recordScanner struct {
	lines *bufio.Scanner
	// isUTF16 means that lines decodes the whole file as UTF-16, including anything that was appended.
	isUTF16 bool
	// record is valid until the next scan. It is in the line with this number.
	record []byte
	line   int
	// fault is an error other than that of lines.
	fault error
}

// newLineScanner returns a scanner that searches each byte only once, however many reads a line takes.
func newLineScanner(text io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(text)
	lines.Buffer(nil, maxLineBytes)
	searched := 0
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		if !atEOF && bytes.IndexByte(data[searched:], '\n') < 0 {
			searched = len(data)
			return 0, nil, nil
		}
		searched = 0
		return bufio.ScanLines(data, atEOF)
	})
	return lines
}

// scan advances to the next record. It returns false after an error, at the end, or after maxSkippedLines.
func (s *recordScanner) scan() bool {
	for range maxSkippedLines {
		if !s.lines.Scan() {
			break
		}
		s.line++
		if bytes.HasPrefix(s.lines.Bytes(), []byte(gzipMagic)) {
			s.fault = fmt.Errorf("%w, where N is %d", errTextBeforeGzip, s.line)
			break
		}
		if start := bytes.IndexByte(s.lines.Bytes(), '{'); start >= 0 {
			s.record = bytes.TrimRight(s.lines.Bytes()[start:], "\r") // Each terminal on the way has added one.
			return true
		}
	}
	return false
}

func (s *recordScanner) err() error { return cmp.Or(s.fault, s.lines.Err()) }

// gzipMagic begins every gzip file, and no JSON text.
const gzipMagic = "\x1f\x8b"

// decompress returns the contents of a gzip file, and any other file as it is.
func decompress(file io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(file)
	start, err := buffered.Peek(len(gzipMagic))
	if err != nil {
		return nil, err
	}
	if string(start) != gzipMagic {
		return buffered, nil
	}
	unpacked, err := gzip.NewReader(buffered)
	return io.MultiReader(gzipUntilText{unpacked: unpacked, packed: buffered}, buffered), err
}

// gzipUntilText ends where something else follows the compressed data, and leaves that in packed.
type gzipUntilText struct {
	unpacked *gzip.Reader
	packed   *bufio.Reader
}

func (r gzipUntilText) Read(b []byte) (int, error) {
	r.unpacked.Multistream(false)
	n, err := r.unpacked.Read(b)
	if err != io.EOF {
		return n, err
	}
	if next, _ := r.packed.Peek(len(gzipMagic)); string(next) != gzipMagic { // The next read repeats an error.
		return n, io.EOF
	}
	return n, r.unpacked.Reset(r.packed)
}

func parseHeader(data []byte) (Header, error) {
	if bytes.IndexByte(data, 0) >= 0 {
		return Header{}, notBackup(errZeroByte)
	}
	var versioned struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(data, &versioned); err != nil {
		return Header{}, notBackup(err)
	}
	if versioned.Format != 0 && versioned.Format != fileFormat {
		refusal := version.Only(fileFormat).Check("it has format version", versioned.Format)
		return Header{}, fmt.Errorf("%w: %w", ErrUnsupported, refusal)
	}
	var header Header
	if err := json.Unmarshal(data, &header); err != nil {
		return Header{}, notBackup(err)
	}
	if header.ClusterID == "" {
		return Header{}, notBackup(errors.New("cluster_id is missing"))
	}
	if header.Format == 0 {
		return Header{}, notBackup(errors.New("it has no format version"))
	}
	return header, nil
}

// readChunks reads the lines after the current one, which is the header.
func readChunks(lines *recordScanner, keys int, onChunk func(Chunk) error) (checksum string, err error) {
	sum := sha256.New()
	hashLine := func() {
		sum.Write(lines.record)
		sum.Write([]byte{'\n'})
	}
	hashLine()
	found := trailer{Keys: keys}
	for lines.scan() {
		record, err := parseRecord(lines.record)
		if err != nil {
			return "", damaged("line %d: %v", lines.line, cmp.Or(lines.err(), err))
		}
		if record.End != nil {
			found.SHA256 = hex.EncodeToString(sum.Sum(nil))
			return found.SHA256, checkEnd(lines, *record.End, found)
		}
		found.Chunks++
		var hashing sync.WaitGroup
		hashing.Go(hashLine)
		err = onChunk(record.Chunk)
		if hashing.Wait(); err != nil {
			return "", err
		}
	}
	return "", damaged("it ends after %d chunks without a trailer (%v)",
		found.Chunks, cmp.Or(lines.err(), io.EOF))
}

// record is a value after the header: a chunk, or the trailer.
type record struct {
	Chunk
	End *trailer `json:"end"`
}

// parseRecord leaves the data of a chunk to the checksum, and to the code that decodes it.
func parseRecord(text []byte) (r record, err error) {
	envelope, data, ok := tablebackup.CutData(text)
	if ok && json.Unmarshal(envelope, &r) == nil && r.End == nil {
		r.Data = data
		return r, nil
	}
	err = json.Unmarshal(text, &r)
	return r, err
}

func checkEnd(lines *recordScanner, want, found trailer) error {
	if found.Keys != want.Keys || found.Chunks != want.Chunks {
		return damaged("it has %d keys and %d chunks instead of %d and %d",
			found.Keys, found.Chunks, want.Keys, want.Chunks)
	}
	if found.SHA256 != want.SHA256 {
		return damaged("its checksum does not match")
	}
	for lines.lines.Scan() {
		if line := lines.lines.Bytes(); !isMessage(line) || (lines.isUTF16 && misreadAsUTF16.Match(line)) {
			return fmt.Errorf(`%w: the first is intact and ends with line %d: split the file there, `+
				`and write each backup with > instead of >>`, errSeveralBackups, lines.line)
		}
	}
	if err := lines.err(); err != nil { // gzip has a checksum of its own at the very end.
		return fmt.Errorf("%w: it is intact up to its trailer, but the end of the file is unreadable (%w): "+
			"if it is compressed, unpack it with gzip -dc", ErrDamaged, err)
	}
	return nil
}

// isMessage reports whether a line after the trailer is text, and is not the header of another backup. A backup that
// is compressed or in UTF-16 has zero bytes between others.
func isMessage(line []byte) bool {
	isHeader := bytes.Contains(line, []byte(`"cluster_id":`)) && bytes.Contains(line, []byte(`"settings":`))
	line = bytes.Trim(line, "\x00") // A tape or a tar file is padded.
	return !isHeader && bytes.IndexByte(line, 0) < 0
}

// misreadAsUTF16 matches other data that was decoded as UTF-16. Hardly any two bytes of it give an ASCII character.
var misreadAsUTF16 = regexp.MustCompile(`[[:^ascii:]]{64}`)

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s: restore another copy", ErrDamaged, fmt.Sprintf(format, args...))
}

func notBackup(cause error) error {
	return fmt.Errorf(`%w, or the file is not a cluster backup (%w): use the output of "clusterkit backup"`,
		ErrDamaged, cause)
}
