// Package backupfile writes and reads the files of "clusterkit backup".
//
// A file is a sequence of JSON values, one per line: a header, any number of chunks, and a trailer.
// The trailer holds the number of metadata keys and chunks, and the SHA-256 of all preceding lines.
package backupfile

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// formatVersion is the version that this package writes, and the only one that it reads.
const formatVersion = 1

var (
	// ErrDamaged means that a file is truncated, corrupt or not a backup.
	ErrDamaged = errors.New("the backup is truncated or corrupt")
	// ErrUnsupported means that a file has a version that this build cannot restore.
	ErrUnsupported = errors.New("this build cannot restore the backup")
)

// Header is the first value in a file. It omits nodes, partition assignments and Raft state, so
// that the backup can be restored into any cluster.
type Header struct {
	Format    int                  `json:"format"` // set by NewWriter
	ClusterID string               `json:"cluster_id"`
	Version   uint64               `json:"version"` // topology version
	Settings  api.SettingsDocument `json:"settings"`
	Data      map[string][]byte    `json:"data"` // the replicated metadata
}

// Chunk is one page of the data of a clusterkit.BackupStore.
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
	encoder *json.Encoder
	sum     hash.Hash
	trailer trailer
}

// NewWriter writes header to w, and returns a Writer for the rest of the file.
func NewWriter(w io.Writer, header Header) (*Writer, error) {
	header.Format = formatVersion
	sum := sha256.New()
	encoder := json.NewEncoder(io.MultiWriter(w, sum))
	if err := encoder.Encode(header); err != nil {
		return nil, err
	}
	return &Writer{encoder: encoder, sum: sum, trailer: trailer{Keys: len(header.Data)}}, nil
}

// Add writes one chunk.
func (w *Writer) Add(chunk Chunk) error {
	w.trailer.Chunks++
	return w.encoder.Encode(chunk)
}

// Finish writes the trailer. Read refuses a file without it, so do not call Finish after an error.
func (w *Writer) Finish() error {
	w.trailer.SHA256 = hex.EncodeToString(w.sum.Sum(nil))
	return w.encoder.Encode(map[string]trailer{"end": w.trailer})
}

// Read verifies the whole file. Only then does it call onHeader, followed by onChunk for each
// chunk. It holds one chunk in memory at a time, and stops at the first error of a callback.
// An invalid file results in ErrDamaged or ErrUnsupported.
func Read(file io.ReadSeeker, onHeader func(Header) error, onChunk func(Chunk) error) error {
	err := scan(file, func(Header) error { return nil }, func(Chunk) error { return nil })
	if err != nil {
		return err
	}
	return scan(file, onHeader, onChunk)
}

// scan makes one pass over the file.
func scan(file io.ReadSeeker, onHeader func(Header) error, onChunk func(Chunk) error) error {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	var first json.RawMessage
	if err := json.NewDecoder(file).Decode(&first); err != nil {
		return notBackup(err)
	}
	header, err := parseHeader(first)
	if err != nil {
		return err
	}
	if err := onHeader(header); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return scanLines(bufio.NewReader(file), len(header.Data), onChunk)
}

func parseHeader(data []byte) (Header, error) {
	var versioned struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(data, &versioned); err != nil {
		return Header{}, notBackup(err)
	}
	if versioned.Format != 0 && versioned.Format != formatVersion {
		return Header{}, fmt.Errorf("%w: %s",
			ErrUnsupported, version.Only(formatVersion).Refusal("it has format version", versioned.Format))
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

// scanLines reads a file from its beginning.
func scanLines(r *bufio.Reader, keys int, onChunk func(Chunk) error) error {
	sum := sha256.New()
	found := trailer{Keys: keys}
	for number := 1; ; number++ {
		line, err := r.ReadBytes('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if len(line) == 0 {
			return damaged("it ends after %d chunks without a trailer", found.Chunks)
		}
		if number == 1 {
			sum.Write(line)
			continue
		}
		var record struct {
			Chunk
			End *trailer `json:"end"`
		}
		if err := json.Unmarshal(line, &record); err != nil {
			return damaged("line %d: %v", number, err)
		}
		if record.End != nil {
			found.SHA256 = hex.EncodeToString(sum.Sum(nil))
			return checkEnd(r, *record.End, found)
		}
		sum.Write(line)
		found.Chunks++
		if err := onChunk(record.Chunk); err != nil {
			return err
		}
	}
}

func checkEnd(r *bufio.Reader, want, found trailer) error {
	if found.Keys != want.Keys || found.Chunks != want.Chunks {
		return damaged("it has %d keys and %d chunks instead of %d and %d",
			found.Keys, found.Chunks, want.Keys, want.Chunks)
	}
	if found.SHA256 != want.SHA256 {
		return damaged("its checksum does not match")
	}
	if _, err := r.ReadByte(); !errors.Is(err, io.EOF) {
		return damaged("it continues after its trailer")
	}
	return nil
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s: restore another copy", ErrDamaged, fmt.Sprintf(format, args...))
}

func notBackup(cause error) error {
	return fmt.Errorf(`%w, or the file is not a cluster backup (%w): use the output of "clusterkit backup"`,
		ErrDamaged, cause)
}
