package main

// This file restores a moment of an archive. It merges the archive's files into an ordinary backup, and restores that.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return path != "-" && err == nil && info.IsDir()
}

// openArchive is archive.Open with an error for a file.
func openArchive(dir string) (*archive.Index, error) {
	if _, err := os.Stat(dir); (err == nil || dir == "-") && !isDirectory(dir) {
		return nil, fmt.Errorf(`%s is a single backup, which has only one moment: give the directory of `+
			`"clusterkit backup --follow"`, dir)
	}
	return archive.Open(dir)
}

func (c *restoreCmd) restoreMoment(e *env) error {
	if !c.At.isSet() {
		return fmt.Errorf(`%s is a directory, so the moment is missing: pass --at '10m ago', --at latest, or a time `+
			`that "clusterkit verify-backup" lists`, c.File)
	}
	index, err := openArchive(c.File)
	if err != nil {
		return err
	}
	at, err := c.At.resolve(e.now(), index.End)
	if err != nil {
		return err
	}
	moment, err := index.Moment(e.ctx, at, c.Table)
	if err != nil {
		return err
	}
	defer moment.Close()
	for _, name := range c.Table {
		if !moment.HasTable(name) {
			return fmt.Errorf("the cluster had no table %q at %s: check the name and the time",
				name, archive.FormatTime(moment.Time))
		}
	}

	merged, output := io.Pipe()
	var merging sync.WaitGroup
	var mergeErr error
	merging.Go(func() {
		mergeErr = writeMoment(output, index, moment, len(c.Table) == 0)
		_ = output.CloseWithError(mergeErr) // It always returns nil.
	})
	err = c.restoreStream(e, merged, moment)
	_ = merged.Close() // as above
	merging.Wait()
	if errors.Is(mergeErr, io.ErrClosedPipe) {
		return err
	}
	return cmp.Or(mergeErr, err) // After a failed merge, the restore has only seen a truncated backup.
}

// writeMoment writes the backup of a moment. It has the header of the full backup, and its store if withStore is set.
func writeMoment(out io.Writer, index *archive.Index, moment *archive.Moment, withStore bool) error {
	var file *backupWriter
	start := func(header backupHeader) (err error) {
		if file != nil { // The full backup is the first source.
			return nil
		}
		header.Created, header.Revision = moment.Time, max(header.Revision, moment.Revision)
		if !withStore {
			header.Store = nil
		}
		file, err = newBackupWriter(out, header)
		return err
	}
	copyStore := func(chunk backupChunk) error {
		if !withStore {
			return nil
		}
		return file.Add(chunk)
	}
	err := moment.Export(sourceReader(index, start, copyStore), func(chunk *tablebackup.Chunk) error {
		data, err := json.Marshal(chunk)
		if err != nil {
			return err
		}
		return file.Add(backupChunk{Store: topology.TableStore, Data: data})
	})
	if err != nil {
		return err
	}
	return file.Finish()
}

// sourceReader returns the reader for the backup files of an archive. It passes their headers to onHeader, and the
// chunks that are not those of tables to onOther.
func sourceReader(
	index *archive.Index, onHeader func(backupHeader) error, onOther func(backupChunk) error,
) archive.SourceReader {
	return func(source archive.Source, visit func(*tablebackup.Chunk) error) error {
		return index.ReadSource(source, func(file io.Reader) error {
			header, lines, err := readBackupHeader(file)
			if err != nil {
				return err
			}
			if err := onHeader(header); err != nil {
				return err
			}
			// Decoding a chunk takes about as long as merging it, so the next one is decoded meanwhile.
			visits, failed := errgroup.WithContext(context.Background())
			visits.SetLimit(1)
			_, err = readBackupChunks(lines, len(header.Data), func(chunk backupChunk) error {
				next := func() error { return onOther(chunk) }
				if chunk.Store == topology.TableStore {
					tables, err := tablebackup.Parse(chunk.Data)
					if err != nil {
						return err
					}
					next = func() error { return visit(tables) }
				}
				visits.Go(func() error {
					if failed.Err() != nil {
						return nil
					}
					return next()
				})
				return failed.Err()
			})
			return cmp.Or(visits.Wait(), err)
		})
	}
}

// since returns the time after which the restore has no write, for a message.
func (r *restoration) since() string {
	if r.moment == nil {
		return "the backup"
	}
	return archive.FormatTime(r.moment.Time)
}

// printFullBackupNote says what the restore of a moment takes from an earlier time.
func (r *restoration) printFullBackupNote(out io.Writer) {
	if r.moment == nil || !r.isFull() {
		return
	}
	began := archive.FormatTime(r.moment.FullBackup.Began)
	safePrintf(out, "The settings and the custom data are from the full backup of %s.\n", began)
	if r.hasStore() {
		safePrintf(out, "The store is only in the full backups, so it loses every write since %s. "+
			"With --table, it stays as it is.\n", began)
	}
}
