package statedir

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sort"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/fstree"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// An archive is a directory as one sequence of bytes: the length of the header in four big-endian bytes, the checksum
// of the header in eight, the Header in JSON, and the contents of its files. Unlike a tar file, it has a checksum for
// each file, and can be read from any offset, which a backup needs to repeat a page.
const (
	// Version is the version of archives and manifests.
	Version = 1

	preambleBytes = 4 + 8
	// maxHeaderBytes has room for several hundred thousand files.
	maxHeaderBytes = 64 << 20
)

// ErrCorrupt means that an archive or a manifest is not what was written.
var ErrCorrupt = errors.New("the data is corrupt")

// State describes the contents of a state machine's directory.
type State struct {
	// Index is a command up to which the directory has the log durably. It may have later commands too.
	Index uint64 `json:"index"`
	// Origin is the last command that the state had when a split or a restore gave it to its partition, or 0.
	// That command is not in the partition's log.
	Origin uint64 `json:"origin,omitempty"`
	// Skip is the revision of a skip in the partition's log, or 0. The state lacks all commands skipped up to there.
	Skip uint64 `json:"skip,omitempty"`
	// Partitions is the number of partitions as of Index.
	Partitions int `json:"partitions"`
	// Losses is the partition's count of losses when its log was last known to continue the state.
	Losses uint64 `json:"losses,omitempty"`
	// NeedsPrune means that the state may have the keys of other partitions.
	NeedsPrune bool `json:"needs_prune,omitempty"`
	// Upgrades counts the versions that the state has had before its present one.
	Upgrades int            `json:"upgrades,omitempty"`
	Checks   verdict.Checks `json:"checks,omitzero"`
}

// Version returns the application's version of the state. A new state has version 1.
func (s State) Version() int { return 1 + s.Upgrades }

// DescribeRestart tells an operator what a restart from the state does, if no log follows it. The zero State stands for
// a directory without a usable manifest. syncs means that the machine writes to its directory by itself.
func (s State) DescribeRestart(syncs bool) string {
	switch {
	case s.Index != 0:
		return fmt.Sprintf("continues from the state that was saved at command %d", s.Index)
	case syncs && s.Partitions != 0:
		return "may start the machine empty, because it has never synced: then restore a backup"
	}
	return "starts the machine empty, because it has no usable saved state: then restore a backup"
}

// File is a regular file or a directory.
type File struct {
	// Path is relative, and has forward slashes.
	Path  string `json:"path"`
	IsDir bool   `json:"is_dir,omitempty"`
	Bytes int64  `json:"bytes,omitempty"`
	// Sum is the xxHash64 of the contents.
	Sum uint64 `json:"sum,omitempty"`
}

// Header describes a directory that does not change.
type Header struct {
	// Format is Version. This package sets it.
	Format int `json:"format"`
	State
	// Files has each directory before its contents.
	Files []File `json:"files,omitempty"`
	// Limit is higher than every command in the directory. It is 0 if the application may be adding commands.
	Limit uint64 `json:"limit,omitempty"`
	// Previous is the last regular checkpoint if a graceful stop has saved this state, and otherwise nil. An archive
	// has none. LogBytes is the size of the commands since that checkpoint.
	Previous *Manifest `json:"previous,omitempty"`
	LogBytes int64     `json:"log_bytes,omitempty"`
	// StopChecksum is the running machine's checksum at Index, from a graceful stop, or 0.
	StopChecksum uint64 `json:"stop_checksum,omitempty"`
	// HasResumed means that the machine has run since that stop, so StopChecksum may lack acknowledged commands.
	HasResumed bool `json:"has_resumed,omitempty"`
	// ChecksumVersion is the application's version of the method that has computed StopChecksum.
	ChecksumVersion int `json:"checksum_version,omitempty"`
}

// Bytes returns the size of all files.
func (h *Header) Bytes() (total int64) {
	for _, file := range h.Files {
		total += file.Bytes
	}
	return total
}

// ListFiles sets Files to the result of Scan, unless the header has them.
func (h *Header) ListFiles(dir string) (err error) {
	if h.Files == nil {
		h.Files, err = Scan(dir)
	}
	return err
}

// Scan reads all files below dir, and returns their list. It refuses a symbolic link, whose target would not travel.
func Scan(dir string) ([]File, error) {
	var files []File
	tree := os.DirFS(dir)
	err := fs.WalkDir(tree, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case !utf8.ValidString(path) || (!entry.IsDir() && !entry.Type().IsRegular()):
			return fmt.Errorf("%q cannot be copied: write only regular files and directories with UTF-8 names", path)
		case entry.IsDir():
			files = append(files, File{Path: path, IsDir: true})
			return nil
		}
		file, err := tree.Open(path)
		if err != nil {
			return err
		}
		digest := xxhash.New()
		size, err := io.Copy(digest, file)
		files = append(files, File{Path: path, Bytes: size, Sum: digest.Sum64()})
		return errors.Join(err, file.Close())
	})
	return files, err
}

// Size returns the bytes of the files below dir, which may be changing. It skips what it cannot read, and the holes of
// sparse files, which engines that map their files create far ahead of their data.
func Size(dir string) (total int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			total += fstree.StoredBytes(info)
		}
		return nil
	})
	return total
}

// EncodeHeader returns the start of an archive. The contents of the files follow it.
func EncodeHeader(header Header) []byte {
	header.Format, header.Previous, header.LogBytes = Version, nil, 0
	encoded, _ := json.Marshal(header)                            // The type always has a JSON form.
	b := binary.BigEndian.AppendUint32(nil, uint32(len(encoded))) //#nosec G115 -- ReadHeader refuses a wrong length
	return append(binary.BigEndian.AppendUint64(b, xxhash.Sum64(encoded)), encoded...)
}

// Archive reads a directory as an archive. It keeps no file open. Its methods may be called concurrently.
type Archive struct {
	Header
	dir     string
	encoded []byte
	// ends has the offset at which each file ends.
	ends []int64
}

// NewArchive returns the archive of a directory. The header must have the result of Scan.
func NewArchive(dir string, header Header) *Archive {
	a := &Archive{Header: header, dir: dir, encoded: EncodeHeader(header)}
	end := int64(len(a.encoded))
	for _, file := range header.Files {
		end += file.Bytes
		a.ends = append(a.ends, end)
	}
	return a
}

// Size returns the length of the archive in bytes.
func (a *Archive) Size() int64 { return int64(len(a.encoded)) + a.Bytes() }

// Reader returns a reader of the whole archive.
func (a *Archive) Reader() io.Reader { return io.NewSectionReader(a, 0, a.Size()) }

// ReadAt implements io.ReaderAt.
func (a *Archive) ReadAt(b []byte, offset int64) (n int, err error) {
	if offset < 0 {
		return 0, fs.ErrInvalid
	}
	if offset < int64(len(a.encoded)) {
		n = copy(b, a.encoded[offset:])
	}
	for n < len(b) {
		next := offset + int64(n)
		i := sort.Search(len(a.ends), func(i int) bool { return a.ends[i] > next })
		if i == len(a.ends) {
			return n, io.EOF
		}
		rest := a.ends[i] - next
		piece := b[n:][:min(int64(len(b)-n), rest)]
		if err := a.readFile(a.Files[i].Path, piece, a.Files[i].Bytes-rest); err != nil {
			return n, err
		}
		n += len(piece)
	}
	return n, nil
}

func (a *Archive) readFile(path string, b []byte, offset int64) error {
	file, err := os.OpenInRoot(a.dir, filepath.FromSlash(path))
	if err != nil {
		return err
	}
	if _, err = file.ReadAt(b, offset); errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %s is shorter than it was", ErrCorrupt, path)
	}
	return errors.Join(err, file.Close())
}

// CopyTo writes the files into the empty directory dir, as Extract does.
func (a *Archive) CopyTo(dir string) error {
	return Extract(io.NewSectionReader(a, int64(len(a.encoded)), a.Bytes()), a.Files, dir)
}

// ReadHeader reads the start of an archive. The error is ErrCorrupt, version.ErrIncompatible, or that of r.
func ReadHeader(r io.Reader) (Header, error) {
	var preamble [preambleBytes]byte
	if _, err := io.ReadFull(r, preamble[:]); err != nil {
		return Header{}, err
	}
	length := binary.BigEndian.Uint32(preamble[:])
	if length > maxHeaderBytes {
		return Header{}, fmt.Errorf("%w: the list of files has %d bytes", ErrCorrupt, length)
	}
	var encoded bytes.Buffer
	if _, err := io.CopyN(&encoded, r, int64(length)); err != nil {
		return Header{}, err
	}
	var header Header
	isIntact := xxhash.Sum64(encoded.Bytes()) == binary.BigEndian.Uint64(preamble[4:])
	if !isIntact || json.Unmarshal(encoded.Bytes(), &header) != nil || header.Previous != nil {
		return Header{}, fmt.Errorf("%w: the list of files has a wrong checksum", ErrCorrupt)
	}
	return header, header.validate()
}

func (h *Header) validate() error {
	if err := version.Only(Version).Check("the state machine's data has format version", h.Format); err != nil {
		return err
	}
	if h.Partitions <= 0 {
		return fmt.Errorf("%w: the number of partitions is %d", ErrCorrupt, h.Partitions)
	}
	for _, file := range h.Files {
		if !fs.ValidPath(file.Path) || file.Bytes < 0 || (file.IsDir && file.Bytes > 0) {
			return fmt.Errorf("%w: the entry of file %.100q is invalid", ErrCorrupt, file.Path)
		}
	}
	return nil
}

// Extract writes the files of an archive into the empty directory dir. The reader must be at the end of the header.
// The error is ErrCorrupt if a file has a wrong checksum. The files are durable only after Sync.
func Extract(r io.Reader, files []File, dir string) (err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	buffer := make([]byte, 256<<10)
	for _, file := range files {
		if file.IsDir {
			err = root.Mkdir(filepath.FromSlash(file.Path), 0o700)
		} else {
			err = extractFile(r, file, root, buffer)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func extractFile(r io.Reader, file File, root *os.Root, buffer []byte) error {
	out, err := root.OpenFile(filepath.FromSlash(file.Path), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	digest := xxhash.New()
	size, err := io.CopyBuffer(io.MultiWriter(out, digest), io.LimitReader(r, file.Bytes), buffer)
	switch {
	case err != nil:
	case size < file.Bytes:
		err = fmt.Errorf("read %s: %w", file.Path, io.ErrUnexpectedEOF)
	case digest.Sum64() != file.Sum:
		err = fmt.Errorf("%w: %s has a wrong checksum", ErrCorrupt, file.Path)
	}
	return errors.Join(err, out.Close())
}
