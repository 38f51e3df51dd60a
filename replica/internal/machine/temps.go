package machine

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/fstree"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// temps makes the temporary copies of one replica's state, and tests them. It never changes the state itself, so its
// methods may be called concurrently, with or without an applier. After a crash, statedir.Open deletes the copies.
type temps struct {
	// ctx and dir are those of the replica.
	ctx     context.Context
	dir     string
	manager *Manager
	machine *machine

	// extracted and extractTotal are the progress of the last archive in bytes.
	extracted, extractTotal atomic.Int64
	// extractStart is when the current archive began to arrive, or nil if none does.
	extractStart atomic.Pointer[time.Time]
}

func (t *temps) create() (string, error) {
	if err := t.ctx.Err(); err != nil {
		return "", err
	}
	return statedir.NewTemp(t.dir)
}

// remove deletes a result of create, or does nothing for "". Its name is unique, so that is safe even
// after the replica has ended.
func (t *temps) remove(path string) {
	if path == "" {
		return
	}
	if err := os.RemoveAll(path); err != nil {
		t.manager.logger.Warn("deleting a temporary directory failed", "error", err)
	}
}

// copyState copies a directory that nothing writes to into a temporary one. The caller owns the result even after an
// error.
func (t *temps) copyState(path string, header statedir.Header) (temp string, err error) {
	if err := header.ListFiles(path); err != nil {
		return "", err
	}
	if temp, err = t.create(); err != nil {
		return "", err
	}
	return temp, statedir.NewArchive(path, header).CopyTo(temp)
}

// tryOpen checks that the application can open a snapshot, at a command that the header allows. It returns the
// snapshot's last command. A machine with Sync may change the files, so tryOpen then removes them from the header.
func (t *temps) tryOpen(path string, header *statedir.Header) (last uint64, err error) {
	if err := t.machine.checkVersion(header.Version()); err != nil {
		return 0, err
	}
	if t.machine.Syncs {
		header.Files = nil
	} else {
		path, err = t.copyState(path, *header)
		defer t.remove(path)
		if err != nil {
			return 0, err
		}
	}
	if last, err = t.machine.probe(path, header); err != nil {
		return 0, fmt.Errorf("open the snapshot: %w", guard.WithStack(err))
	}
	header.Limit = last + 1
	return last, nil
}

// probeThroughSave is machine.probe for what this build would save of a state, because a save can lose data too. If it
// cannot save, as on a full disk, it probes the state itself.
func (t *temps) probeThroughSave(path string, header *statedir.Header) error {
	saved, err := t.create()
	defer t.remove(saved)
	if err == nil && t.manager.checkRoom(statedir.Size(path)) == nil {
		save := func(instance Instance, _ uint64) error { return instance.Snapshot()(saved) }
		if _, err := t.machine.useOnce(path, header, save); err == nil {
			path = saved
		}
	}
	_, err = t.machine.probe(path, header)
	return err
}

// verify is tryOpen for a snapshot that is about to become a state. It also makes the files durable.
func (t *temps) verify(path string, header *statedir.Header) error {
	if _, err := t.tryOpen(path, header); err != nil {
		return err
	}
	return fstree.Sync(path)
}

// extract writes an archive durably into a temporary directory. The caller owns that even after an error.
func (t *temps) extract(r io.Reader) (temp string, header statedir.Header, err error) {
	if header, err = statedir.ReadHeader(r); err != nil {
		return "", header, err
	}
	t.extracted.Store(0)
	t.extractTotal.Store(header.Bytes())
	t.extractStart.Store(new(time.Now()))
	defer t.extractStart.Store(nil)
	if err := t.manager.checkRoom(t.machine.installedBytes(header.Bytes())); err != nil {
		return "", header, err
	}
	if temp, err = t.create(); err != nil {
		return "", header, err
	}
	if err := statedir.Extract(countingReader{Reader: r, count: &t.extracted}, header.Files, temp); err != nil {
		return temp, header, err
	}
	return temp, header, fstree.Sync(temp)
}

// countingReader adds the bytes that it reads to count.
type countingReader struct {
	io.Reader
	count *atomic.Int64
}

// Read implements io.Reader.
func (r countingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.count.Add(int64(n))
	return n, err
}
