package rows

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// once returns the job of a bulk feature. After the call, the loader must find a number of rows.
func (w *work) once(call func(context.Context) error, rowsAfter int) job {
	j := w.repeat(w.Count, call)
	j.finish = func(ctx context.Context) error {
		w.data[w.prefix] = absent
		if err := w.expectRows(ctx, w.loader, rowsAfter); err != nil || rowsAfter == 0 {
			return err
		}
		w.data[w.prefix] = written
		return nil
	}
	return j
}

// load overwrites the keys if they exist. It deletes one first, so that a load that does nothing fails the check.
func (w *work) load(ctx context.Context) (job, error) {
	load := func(ctx context.Context) error { return w.write(ctx, w.calls) }
	return w.once(load, w.Count), w.loader.DeletePrefix(ctx, w.anyKey())
}

func (w *work) delete(ctx context.Context) (job, error) {
	deleteAll := func(ctx context.Context) error { return w.calls.DeletePrefix(ctx, w.prefix) }
	return w.once(deleteAll, 0), w.prepare(ctx, written)
}

// dump cannot count what it prints, so the first round runs the command again to check that.
func (w *work) dump(ctx context.Context) (job, error) {
	j := w.repeat(w.Count, func(ctx context.Context) error { return w.calls.Dump(ctx, w.prefix) })
	if w.round == 0 {
		j.finish = func(ctx context.Context) error { return w.expectRows(ctx, w.calls, w.Count) }
	}
	return j, w.prepare(ctx, written)
}

func (w *work) backupPath() string { return filepath.Join(w.dir, "backup") }

func (w *work) backup(ctx context.Context) (job, error) {
	j := w.repeat(w.Count, func(ctx context.Context) error { return w.calls.Backup(ctx, w.backupPath()) })
	j.finish = func(context.Context) error {
		file, err := os.Stat(w.backupPath()) //#nosec G703 -- it is in a temporary directory
		if err != nil {
			return err
		}
		// Compression saves a quarter of a random string, but almost all of a repeated Document.
		if least := int64(max(w.Count*w.Bytes/2, 1)); file.Size() < least {
			return fmt.Errorf("the backup has %d bytes, want at least %d", file.Size(), least)
		}
		return os.Remove(w.backupPath()) //#nosec G703 -- it is in a temporary directory
	}
	return j, w.prepare(ctx, written)
}

// restore deletes a key after the backup, so that a restore that does nothing fails the check.
func (w *work) restore(ctx context.Context) (job, error) {
	if err := w.prepare(ctx, written); err != nil {
		return job{}, err
	}
	if w.calls.Restore != nil && w.round == 0 {
		if err := w.calls.Backup(ctx, w.backupPath()); err != nil {
			return job{}, err
		}
	}
	return w.fromFile(w.calls.Restore, w.backupPath()), w.loader.DeletePrefix(ctx, w.anyKey())
}

// importLines starts without the keys, because an import overwrites none.
func (w *work) importLines(ctx context.Context) (job, error) {
	path := filepath.Join(w.dir, "rows.jsonl")
	return w.fromFile(w.calls.Import, path), errors.Join(w.writeLines(path), w.loader.DeletePrefix(ctx, w.prefix))
}

// fromFile returns a job that reads the rows from a file. If call is nil, the loader writes them instead.
func (w *work) fromFile(call func(context.Context, string) error, path string) job {
	return w.once(func(ctx context.Context) error {
		if call == nil {
			return w.write(ctx, w.loader)
		}
		return call(ctx, path)
	}, w.Count)
}

func (w *work) writeLines(path string) error {
	file, err := os.Create(path) //#nosec G304 G703 -- it is in a temporary directory
	if err != nil {
		return err
	}
	lines := bufio.NewWriter(file)
	for _, key := range w.keys {
		_, _ = fmt.Fprintf(lines, `{"key":%q,"value":%s}`+"\n", key, w.next().JSON()) // Flush returns the error.
	}
	return errors.Join(lines.Flush(), file.Close())
}

func (w *work) copy(ctx context.Context) (job, error) {
	return w.repeat(w.Count, func(ctx context.Context) error {
		copied, err := w.calls.Copy(ctx, w.prefix)
		if err != nil {
			return err
		}
		return expect("copies", copied, w.Count)
	}), errors.Join(w.prepare(ctx, written), w.calls.DeleteCopy(ctx))
}
