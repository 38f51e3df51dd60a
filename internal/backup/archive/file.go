package archive

// A file of changes is the line "clusterkit archive 2", and then frames: a header, the rounds, and a summary. A frame
// is the length and the CRC-32C of a record, as two big-endian 32-bit numbers, and that record in CBOR, compressed with
// S2. The file ends with the length of its last frame, so that a reader finds the summary without reading the rounds.
//
// An open file has no summary yet, and its last frame may be incomplete. A damaged length looks the same, so it
// ends such a file early.

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/klauspost/compress/s2"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	// formatVersion is the one that this build writes. It also reads version 1, which only lacks some fields. A reader
	// of that version would ignore Round.Tables and Round.Lost, and so restore wrong data.
	formatVersion = 2
	formatPrefix  = "clusterkit archive "

	frameHeaderBytes = 8
	footerBytes      = 4
	// maxRecordBytes bounds the memory for a damaged file. The largest record is a header with a full catalog.
	maxRecordBytes = 256 << 20
)

// The ends of the file names.
const (
	changesSuffix    = ".changes"
	backupSuffix     = ".backup.gz"
	partitionsSuffix = ".partitions.gz"
	// openSuffix follows changesSuffix while the file grows, and partialSuffix follows the two others.
	openSuffix    = ".open"
	partialSuffix = ".partial"
)

// newName returns the name of a new file. Its random part keeps two archives from overwriting each other in a bucket.
func newName(now time.Time, suffix string) string {
	var random [4]byte
	rand.Read(random[:]) //#nosec G104 -- it never returns an error
	return now.UTC().Format("20060102T150405Z") + "-" + hex.EncodeToString(random[:]) + suffix
}

// changesName matches the name of a file of changes, and not the side files that some programs put next to one.
var changesName = regexp.MustCompile(`^\d{8}T\d{6}Z-[0-9a-f]{8}\` + changesSuffix + `$`)

// record has exactly one of its fields.
type record struct {
	Header  *header  `json:"header,omitempty"`
	Round   *Round   `json:"round,omitempty"`
	Summary *summary `json:"summary,omitempty"`
}

// label says where a file of changes belongs.
type label struct {
	// Name is that of the file, without openSuffix. Previous is that of the file with the rounds before, or "".
	Name     string `json:"name"`
	Previous string `json:"previous"`
	// Archive is the name of the archive's first file. Only within one archive do the numbers of rounds show an order.
	Archive   string `json:"archive"`
	ClusterID string `json:"cluster_id"`
}

type header struct {
	label
	// State is that before the first round.
	State State `json:"state"`
}

// summary describes a file of changes. It follows from the header and the rounds.
type summary struct {
	label
	// The file has the rounds that follow After, up to Last.
	After uint64 `json:"after"`
	Last  uint64 `json:"last"`
	Spans []span `json:"spans"`
	// Undecided is the gap with which the archive ends unless another file follows, or nil.
	Undecided *span `json:"undecided"`
}

func (h *header) summary() summary {
	return summary{label: h.label, After: h.State.Rounds, Last: h.State.Rounds, Undecided: h.State.undecided()}
}

// addRound applies the next round to a state, and adds and returns its spans. It joins those that differ only in their
// times.
func (s *summary) addRound(state *State, round *Round) []span {
	spans := state.apply(round)
	s.Last, s.Undecided = s.Last+1, state.undecided()
	for _, next := range spans {
		if last := len(s.Spans) - 1; last >= 0 && s.Spans[last].continuesWith(next) {
			s.Spans[last].To, s.Spans[last].Last = next.To, next.Last
		} else {
			s.Spans = append(s.Spans, next)
		}
	}
	return spans
}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	// The options are constant and valid. The default would round times to seconds.
	recordEncoding, _ = cbor.EncOptions{Time: cbor.TimeRFC3339Nano}.EncMode()
)

func appendFrame(b []byte, r record) []byte {
	encoded, _ := recordEncoding.Marshal(r) // The type always has a CBOR form.
	// EncodeBetter would save a tenth of the space, but can double the archiver's CPU time during a bulk write.
	compressed := s2.Encode(nil, encoded)                         //nolint:staticcheck // archives store S2
	b = binary.BigEndian.AppendUint32(b, uint32(len(compressed))) //#nosec G115 -- see maxRecordBytes
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(compressed, castagnoli))
	return append(b, compressed...)
}

func encodeStart(h *header) []byte {
	return appendFrame(fmt.Appendf(nil, "%s%d\n", formatPrefix, formatVersion), record{Header: h})
}

func encodeEnd(s *summary) []byte {
	frame := appendFrame(nil, record{Summary: s})
	return binary.BigEndian.AppendUint32(frame, uint32(len(frame))) //#nosec G115 -- see maxRecordBytes
}

// ErrDamaged means that a file of the archive has other contents than the archiver wrote.
var ErrDamaged = errors.New("is damaged")

// errUnfinished marks the damage that the end of an open file has while the archiver writes it, and after a crash.
var errUnfinished = errors.New("the archiver has not finished it")

func damaged(name, reason string) error {
	return fmt.Errorf("the file %s %w (%s): replace it with an intact copy", name, ErrDamaged, reason)
}

func missing(name string) error {
	return fmt.Errorf("the file %s is missing: copy it into the directory", name)
}

// changesFile reads a file of changes. It is not safe for concurrent use.
type changesFile struct {
	name   string
	file   *os.File
	isOpen bool
	size   int64
	// frames is positioned at offset, which is the end of the last frame that was read.
	frames *bufio.Reader
	offset int64
}

// openChanges opens the file with a name, or its open form. The caller must call close after success.
func openChanges(dir, name string) (f *changesFile, err error) {
	f = &changesFile{name: name}
	for _, suffix := range []string{"", openSuffix, ""} { // The archiver may rename it between two attempts.
		f.isOpen = suffix != ""
		//#nosec G304 -- the operator has chosen the directory
		if f.file, err = os.Open(filepath.Join(dir, filepath.Base(name)+suffix)); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, missing(name)
	} else if err != nil {
		return nil, err
	}
	if err := f.readFormat(); err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *changesFile) close() { _ = f.file.Close() } // opened read-only

func (f *changesFile) readFormat() error {
	info, err := f.file.Stat()
	if err != nil {
		return err
	}
	f.size, f.frames = info.Size(), bufio.NewReader(f.file)
	line, _ := f.frames.ReadSlice('\n') // After an error, the line is wrong.
	text, hasPrefix := strings.CutPrefix(string(line), formatPrefix)
	format, err := strconv.Atoi(strings.TrimSuffix(text, "\n"))
	if !hasPrefix || err != nil {
		return f.damagedEnd("it does not begin like a file of changes")
	}
	f.offset = int64(len(line))
	return version.Range{Min: 1, Max: formatVersion}.Check("the file "+f.name+" has format version", format)
}

// damagedEnd returns the error for damage that no intact record is known to follow.
func (f *changesFile) damagedEnd(reason string) error {
	if f.isOpen {
		return errors.Join(damaged(f.name, reason), errUnfinished)
	}
	return damaged(f.name, reason)
}

// next returns the next record. The error is ErrDamaged if there is none.
func (f *changesFile) next() (r record, _ error) {
	compressed, isIntact, err := f.nextFrame()
	if err != nil {
		return r, err
	}
	if !isIntact {
		const reason = "a checksum does not match"
		if _, isNextIntact, _ := f.nextFrame(); isNextIntact { // A crash can only have damaged the last frame.
			return r, damaged(filepath.Base(f.file.Name()), reason)
		}
		return r, f.damagedEnd(reason)
	}
	if size, err := s2.DecodedLen(compressed); err != nil || size > maxRecordBytes {
		return r, damaged(f.name, "a record is malformed")
	}
	encoded, err := s2.Decode(nil, compressed)
	if err != nil || cbor.Unmarshal(encoded, &r) != nil {
		return r, damaged(f.name, "a record is malformed")
	}
	return r, nil
}

// nextFrame returns the content of the next frame, and whether that matches its checksum.
func (f *changesFile) nextFrame() (content []byte, isIntact bool, _ error) {
	var prefix [frameHeaderBytes]byte
	if f.size-f.offset < frameHeaderBytes {
		return nil, false, f.damagedEnd("it ends early")
	}
	if _, err := io.ReadFull(f.frames, prefix[:]); err != nil {
		return nil, false, fmt.Errorf("read %s: %w", f.name, err)
	}
	length := int64(binary.BigEndian.Uint32(prefix[:]))
	if length > min(f.size-f.offset-frameHeaderBytes, maxRecordBytes) {
		return nil, false, f.damagedEnd("it ends early")
	}
	content = make([]byte, length)
	if _, err := io.ReadFull(f.frames, content); err != nil {
		return nil, false, fmt.Errorf("read %s: %w", f.name, err)
	}
	f.offset += frameHeaderBytes + length
	// A power failure can leave zeros, which would pass for an empty frame.
	return content, length > 0 && crc32.Checksum(content, castagnoli) == binary.BigEndian.Uint32(prefix[4:]), nil
}

// readSummary returns the summary. It reads the rounds only if the file is open.
func (f *changesFile) readSummary() (summary, error) {
	if f.isOpen {
		contents, err := f.replay(nil)
		return contents.summary, err
	}
	var footer [footerBytes]byte
	if _, err := f.file.ReadAt(footer[:], f.size-footerBytes); err != nil {
		return summary{}, fmt.Errorf("read %s: %w", f.name, err)
	}
	f.offset = max(f.size-footerBytes-int64(binary.BigEndian.Uint32(footer[:])), 0)
	f.frames.Reset(io.NewSectionReader(f.file, f.offset, f.size))
	r, err := f.next()
	if err == nil && (r.Summary == nil || r.Summary.Name != f.name) {
		err = damaged(f.name, "it does not end with its summary")
	}
	if err != nil {
		return summary{}, err
	}
	return *r.Summary, nil
}

// contents is the result of reading a whole file.
type contents struct {
	summary summary
	// state is that after the last round, which ends at the offset roundsEnd.
	state     State
	roundsEnd int64
}

// replay reads the whole file. It calls visit, unless that is nil, with each round and the state before it, and stops
// at the first error. An open file ends at its last intact round.
func (f *changesFile) replay(visit func(before *State, round *Round) error) (c contents, _ error) {
	first, err := f.next()
	if err != nil {
		return c, err
	}
	if first.Header == nil || first.Header.Name != f.name {
		return c, damaged(f.name, "it does not begin with its header")
	}
	c.summary, c.state = first.Header.summary(), first.Header.State
	for {
		c.roundsEnd = f.offset
		r, err := f.next()
		switch {
		case errors.Is(err, errUnfinished) || (f.isOpen && r.Summary != nil):
			return c, nil
		case err != nil:
			return c, err
		case r.Summary != nil && r.Summary.Last == c.summary.Last && f.offset+footerBytes == f.size:
			return c, nil
		case r.Round == nil || !c.state.fits(r.Round):
			return c, damaged(f.name, "its records do not fit together")
		}
		if visit != nil {
			if err := visit(&c.state, r.Round); err != nil {
				return c, err
			}
		}
		c.summary.addRound(&c.state, r.Round)
	}
}

// replayFile is changesFile.replay for the file with a name.
func replayFile(dir, name string, visit func(*State, *Round) error) (contents, error) {
	f, err := openChanges(dir, name)
	if err != nil {
		return contents{}, err
	}
	defer f.close()
	return f.replay(visit)
}

// listChanges returns the names of the files of changes in a directory, sorted and without openSuffix.
func listChanges(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		name := strings.TrimSuffix(entry.Name(), openSuffix)
		// A copy of the directory may still have the open form of a closed file, which sorts directly after it.
		if changesName.MatchString(name) && (len(names) == 0 || names[len(names)-1] != name) {
			names = append(names, name)
		}
	}
	return names, err
}
