package storage

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"
)

// countingFile counts the reads and writes that reach a file. They fail while err is set.
type countingFile struct {
	vfs.File
	calls int
	err   error
}

func (f *countingFile) Write(p []byte) (int, error) {
	f.calls++
	if f.err != nil {
		return 0, f.err
	}
	return f.File.Write(p)
}

func (f *countingFile) ReadAt(p []byte, offset int64) (int, error) {
	f.calls++
	if f.err != nil {
		clear(p)
		return 0, f.err
	}
	return f.File.ReadAt(p, offset)
}

// newCountingFile returns a file in memory with size random bytes, and those bytes.
func newCountingFile(t *testing.T, size int) (*countingFile, []byte) {
	t.Helper()
	file, err := vfs.NewMem().Create("sstable", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content) // It never fails.
	if _, err := file.Write(bytes.Clone(content)); err != nil {
		t.Fatal(err)
	}
	return &countingFile{File: file}, content
}

func TestSSTableFile_WritesOnceBeforeItSyncsOrCloses(t *testing.T) {
	db := open(t, newDisk(unlimited).config())
	finishers := map[string]func(vfs.File) error{
		"Sync":     vfs.File.Sync,
		"SyncData": vfs.File.SyncData,
		"Close":    vfs.File.Close,
		"SyncTo": func(f vfs.File) error {
			_, err := f.SyncTo(1)
			return err
		},
	}
	for name, finish := range finishers {
		for _, writeErr := range []error{nil, syscall.ENOSPC} {
			file, _ := newCountingFile(t, 0)
			file.err = writeErr
			buffered := sstableFile{file, db, bufio.NewWriterSize(file, fileBufferBytes)}
			for range 10 {
				if _, err := buffered.Write(make([]byte, 4096)); err != nil {
					t.Fatal(err)
				}
			}
			if err := finish(buffered); !errors.Is(err, writeErr) || file.calls != 1 {
				t.Errorf("%s returns %v after %d writes, want %v after 1", name, err, file.calls, writeErr)
			}
		}
	}
}

func TestReadAheadFile_ReadsLikeTheFile(t *testing.T) {
	file, content := newCountingFile(t, 3*fileBufferBytes+100)
	reference := bytes.NewReader(content)
	rapid.Check(t, func(t *rapid.T) {
		buffered := newReadAheadFile(file)
		for range 10 {
			offset := rapid.Int64Range(0, int64(len(content))+10).Draw(t, "offset")
			got := make([]byte, rapid.IntRange(1, fileBufferBytes+10).Draw(t, "length"))
			want := make([]byte, len(got))
			file.err = rapid.SampledFrom([]error{nil, nil, syscall.EIO}).Draw(t, "error")
			n, err := buffered.ReadAt(got, offset)
			if file.err != nil && errors.Is(err, file.err) {
				continue
			}
			wantN, wantErr := reference.ReadAt(want, offset)
			if n != wantN || errors.Is(err, io.EOF) != (wantErr != nil) || !bytes.Equal(got[:n], want[:n]) {
				t.Fatalf("ReadAt returns %d, %v; want %d, %v and the bytes of the file", n, err, wantN, wantErr)
			}
		}
	})
}

func TestReadAheadFile_CombinesSequentialReads(t *testing.T) {
	file, content := newCountingFile(t, 2*fileBufferBytes)
	buffered := newReadAheadFile(file)
	block := make([]byte, 4096)
	for offset := 0; offset < len(content); offset += len(block) {
		if _, err := buffered.ReadAt(block, int64(offset)); err != nil {
			t.Fatal(err)
		}
	}
	if file.calls != 2 {
		t.Errorf("%d reads reach the file, want 2", file.calls)
	}
}
