package backup

// This file restores a moment of an archive. It merges the archive's files into an ordinary backup, and restores that.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// PrepareMoment is Prepare for a moment of an archive. It needs room for the whole backup in a temporary file.
func PrepareMoment(
	ctx context.Context, client *adminclient.Batch, index *archive.Index, at time.Time, options RestoreOptions,
) (*Restoration, error) {
	moment, err := index.Moment(ctx, at, options.Tables)
	if err != nil {
		return nil, err
	}
	defer moment.Close()
	if len(options.Tables) == 0 && !options.OlderStore {
		if err := refuseOlderStore(index, moment); err != nil {
			return nil, err
		}
	}
	// Another system may have seen the tokens from after the moment.
	highest, highestAt := index.HighestRevision()
	moment.Revision = max(moment.Revision, highest)
	for _, name := range options.Tables {
		if !moment.HasTable(name) {
			return nil, fmt.Errorf("the cluster had no table %q at %s: check the name and the time",
				name, archive.FormatTime(moment.Time))
		}
	}

	merged, output := io.Pipe()
	var merging sync.WaitGroup
	var mergeErr error
	merging.Go(func() {
		mergeErr = writeMoment(ctx, output, index, moment, len(options.Tables) == 0)
		_ = output.CloseWithError(mergeErr) // It always returns nil.
	})
	restoration, err := prepare(ctx, client, merged, moment, options)
	_ = merged.Close() // as above
	merging.Wait()
	if err != nil && mergeErr != nil && !errors.Is(mergeErr, io.ErrClosedPipe) {
		return nil, mergeErr // The restore has only seen a truncated backup.
	}
	if err == nil && highestAt.After(restoration.tokenTime) {
		restoration.tokenTime = highestAt
	}
	return restoration, err
}

// refuseOlderStore returns an error if the full backup of a moment has a store, which no later change has reached.
func refuseOlderStore(index *archive.Index, moment *archive.Moment) error {
	full, err := describeFullBackup(index, moment.FullBackup)
	if err != nil || !full.HasStore {
		return err
	}
	return fmt.Errorf("the archive has the store only as of its full backup of %s, so it would lack the writes "+
		"from then until %s: pass --older-store to restore it anyway, or leave the store alone with --table",
		archive.FormatTime(full.Began), archive.FormatTime(moment.Time))
}

// FullBackup describes a full backup in an archive. The moments up to the next one take their settings, their custom
// data and their store from it.
type FullBackup struct {
	Began time.Time `json:"began"`
	// HasStore and OmitsOwnStore are as Header.Store and Header.OmitsOwnStore.
	HasStore      bool `json:"has_store,omitempty"`
	OmitsOwnStore bool `json:"omits_own_store,omitempty"`
}

// FullBackups describes the full backups from which a restore can start, oldest first.
func FullBackups(index *archive.Index) ([]FullBackup, error) {
	var all []FullBackup
	for _, source := range index.FullBackups() {
		full, err := describeFullBackup(index, source)
		if err != nil {
			return nil, err
		}
		all = append(all, full)
	}
	return all, nil
}

func describeFullBackup(index *archive.Index, source archive.Source) (FullBackup, error) {
	file, err := index.OpenSource(source)
	if err != nil {
		return FullBackup{}, err
	}
	defer func() { _ = file.Close() }() // opened read-only
	header, _, err := readHeader(file)
	if err != nil {
		return FullBackup{}, fmt.Errorf("%s: %w", source.File, err)
	}
	return FullBackup{Began: source.Began, HasStore: header.Store != nil, OmitsOwnStore: header.OmitsOwnStore}, nil
}

// writeMoment writes the backup of a moment. It has the header of the full backup, and its store if withStore is set.
func writeMoment(
	ctx context.Context, out io.Writer, index *archive.Index, moment *archive.Moment, withStore bool,
) error {
	var file *Writer
	start := func(header Header) (err error) {
		if file != nil { // The full backup is the first source.
			return nil
		}
		header.Created, header.Revision = moment.Time, max(header.Revision, moment.Revision)
		if !withStore {
			header.Store = nil
		}
		file, err = NewWriter(out, header)
		return err
	}
	copyStore := func(chunk Chunk) error {
		if !withStore {
			return nil
		}
		return file.Add(chunk)
	}
	err := moment.Export(ctx, sourceReader(ctx, index, start, copyStore), func(chunk *tablebackup.Chunk) error {
		data, err := json.Marshal(chunk)
		if err != nil {
			return err
		}
		return file.Add(Chunk{Store: topology.TableStore, Data: data})
	})
	if err != nil {
		return err
	}
	return file.Finish()
}

// sourceReader returns the reader for the backup files of an archive. It passes their headers to onHeader, and the
// chunks that are not those of tables to onOther.
func sourceReader(
	ctx context.Context, index *archive.Index, onHeader func(Header) error, onOther func(Chunk) error,
) archive.SourceReader {
	return func(source archive.Source, visit func(*tablebackup.Chunk) error) error {
		return index.ReadSource(ctx, source, func(file io.Reader) error {
			header, lines, err := readHeader(file)
			if err != nil {
				return err
			}
			if err := onHeader(header); err != nil {
				return err
			}
			// Decoding a chunk takes about as long as merging it, so the next one is decoded concurrently.
			visits, failed := errgroup.WithContext(context.Background())
			visits.SetLimit(1)
			_, err = readChunks(lines, len(header.Data), func(chunk Chunk) error {
				next := func() error { return onOther(chunk) }
				if chunk.Store != topology.TableStore {
					chunk.Data = bytes.Clone(chunk.Data)
				} else {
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
