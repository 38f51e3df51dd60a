package server

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func TestFormatFile_MatchesTheGoldenFile(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(checkFormat(dir), writeFormat(dir), checkFormat(dir)); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(dir, "format"))
	if err != nil {
		t.Fatal(err)
	}
	golden.Format(t, "testdata/v5-format.golden", content)
}

// oneKey is an iterator over a single key.
type oneKey struct{ kv.Iterator }

func (oneKey) SeekGE([]byte) bool { return true }
func (oneKey) Next() bool         { return false }
func (oneKey) Key() []byte        { return []byte("key") }
func (oneKey) Value() []byte      { return []byte("value") }

func TestSnapshotStream_MatchesTheGoldenFiles(t *testing.T) {
	golden.Constants(t, "testdata/v1-protocols.golden", "open.go", "replicationProtocol", "snapshotProtocol")
	near, far := net.Pipe()
	written := make(chan error, 1)
	go func() {
		// The sender compares the receiver's response with the text of errSnapshotRefused.
		written <- errors.Join(writeKeys(near, oneKey{}, nil, func(int, []byte) {}), writeChunk(near, nil),
			writeChunk(near, []byte(errSnapshotRefused.Error())), near.Close())
	}()
	stream, err := io.ReadAll(far)
	if err := errors.Join(err, <-written); err != nil {
		t.Fatal(err)
	}
	golden.Binary(t, "testdata/v1-snapshot-stream.golden", stream)

	near, far = net.Pipe()
	go func() {
		_, err := near.Write(stream)
		written <- err
	}()
	for _, want := range []string{"\x03key\x05value", "", errSnapshotRefused.Error()} {
		if got, err := readChunk(far, nil); err != nil || !bytes.Equal(got, []byte(want)) {
			t.Fatalf("got %q, %v; want %q", got, err, want)
		}
	}
	if err := <-written; err != nil {
		t.Error(err)
	}
}
