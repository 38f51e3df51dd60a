package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"reflect"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// backupCmd writes a backup to standard output, or an archive to a directory.
type backupCmd struct {
	batchClient
	Follow      string `placeholder:"DIR" help:"Keep running, and write a daily backup and each second's changes to this directory."`
	MetricsAddr string `placeholder:"HOST:PORT" help:"With --follow, serve /metrics for Prometheus at this address, without authentication."`
}

// Help implements kong.HelpProvider.
func (*backupCmd) Help() string {
	return "The backup contains the cluster settings, a consistent snapshot of the replicated metadata " +
		"(CustomData), and the tables of package replica with their catalog. It has each partition at one moment, " +
		"across all tables, so it holds whole transactions. Different partitions are from different moments. " +
		"It also has a snapshot of each state machine in each partition, with every command from before the backup. " +
		"If a machine cannot take one, the backup has everything else, and the command exits with status 3. " +
		"Of a database behind package store, it has what Save writes on each primary, with every write from " +
		"before the backup. A store that only uses the hooks is not included.\n\n" +
		"The backup fails without a quorum, while a partition is offline, or if a restore finishes during it. " +
		"With a store, it also fails during a restore of that, and if the partitions are split. " +
		"Without tables, a node that was just cut off can return old settings. " +
		"Ask a node that owns partitions. Each node needs room for two copies of one partition's state machine, " +
		"and for one partition of the store.\n\n" +
		"With --follow, the command reads the logs of all tables and state machines once a second, so that " +
		`"clusterkit restore --at" can go back to any moment. The settings, the metadata and a store are only in ` +
		"the daily backups. The cluster never waits for the command, and the command waits through an outage. If it " +
		"has missed changes, it logs a gap, and exports those partitions again. A split, a drop, a restore " +
		"and a loss of writes start a new full backup. A file never changes unless its name ends in .open or " +
		".partial. The command deletes no file, " +
		"so delete those that are older than you need, but keep at least two days.\n\n" +
		`See also "clusterkit verify-backup" and "clusterkit restore".`
}

// maxBackupAttempts limits how often backup rereads metadata that is changing concurrently.
const maxBackupAttempts = 10

// keyListing is the response of GET /data: each metadata key with the version of its last write.
type keyListing struct {
	Version uint64 `json:"version"`
	Keys    []struct {
		Key     string `json:"key"`
		Bytes   int    `json:"bytes"`
		Version uint64 `json:"version"`
	} `json:"keys"`
}

// exportPage is the response of POST /backup/export.
type exportPage struct {
	backupChunk
	Next          string `json:"next"` // empty in the last page
	Version       uint64 `json:"version"`
	Revision      uint64 `json:"revision"`
	OmitsOwnStore bool   `json:"omits_own_store"`
}

// Validate implements kong.Validatable.
func (c *backupCmd) Validate(parsed *kong.Context) error {
	isFollow := func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == "follow" }
	if c.Follow == "" && (slices.ContainsFunc(parsed.Path, isFollow) || c.MetricsAddr != "") {
		return errors.New("the directory of the archive is missing: pass --follow DIR")
	}
	return nil
}

// Run writes a backup or an archive.
func (c *backupCmd) Run(e *env) error {
	if c.Follow != "" {
		return c.follow(e)
	}
	return c.writeBackup(e)
}

// writeBackup writes a backup to e.stdout. A node that is cut off still serves its old metadata, but refuses an export.
// So it exports the first page first, and then accepts only nodes whose topology is at least as new as that page.
func (c *backupCmd) writeBackup(e *env) error {
	header := backupHeader{Created: e.now().UTC()}
	var err error
	if header.ClusterID, err = c.pinCluster(e.ctx); err != nil {
		return err
	}
	first, err := c.export(e.ctx, "")
	if err != nil {
		return err
	}
	c.minVersion = first.Version
	header.Revision, header.OmitsOwnStore = first.Revision, first.OmitsOwnStore
	if err := c.readMetadata(e.ctx, &header); err != nil {
		return err
	}
	var store *storebackup.Source
	if first.OmitsOwnStore {
		if store, err = c.findStore(e.ctx); err != nil {
			return err
		}
	}
	if store != nil {
		header.Store, header.OmitsOwnStore = &store.Layout, false
	}
	noteOwnStore(e.stderr, header.OmitsOwnStore)
	return c.printBackup(e, header, first, store)
}

// writePartitions writes the tables and state machines of some partitions to e.stdout, in the form of a backup.
func (c *backupCmd) writePartitions(e *env, selection tablebackup.Selection) error {
	header := backupHeader{ClusterID: c.clusterID, Created: e.now().UTC(), OnlyPartitions: selection.Partitions}
	first, err := c.export(e.ctx, selection.Cursor())
	if err != nil {
		return err
	}
	return c.printBackup(e, header, first, nil)
}

func (c *backupCmd) export(ctx context.Context, cursor string) (page exportPage, err error) {
	err = c.post(ctx, "backup/export", map[string]string{"from": cursor}, &page)
	// A node waits for a partition for longer than the command waits for the node, so no response gives that cause.
	if _, isUnreachable := errors.AsType[*unreachableError](err); isUnreachable && ctx.Err() == nil {
		err = fmt.Errorf("no node has completed the export: "+
			`check "clusterkit status" for an offline partition or a lost quorum; the last attempt: %w`, err)
	}
	return page, err
}

// readMetadata adds the settings and the custom data to header. To get a consistent snapshot, it lists the key
// versions before and after reading the values, and retries if they differ.
func (c *backupCmd) readMetadata(ctx context.Context, header *backupHeader) (err error) {
	if err := c.get(ctx, "settings", nil, &header.Settings); err != nil {
		return err
	}
	var before keyListing
	if err := c.get(ctx, "data", nil, &before); err != nil {
		return err
	}
	for range maxBackupAttempts {
		header.Version = before.Version
		header.Data = make(map[string][]byte, len(before.Keys))
		complete := true
		for _, key := range before.Keys {
			header.Data[key.Key], err = c.getValue(ctx, key.Key, key.Version)
			if hasErrorCode(err, "not_found") {
				complete = false
			} else if err != nil {
				return err
			}
		}
		var after keyListing
		if err := c.get(ctx, "data", nil, &after); err != nil {
			return err
		}
		if complete && reflect.DeepEqual(before.Keys, after.Keys) {
			return nil
		}
		before = after
	}
	return errors.New("the metadata changed during every attempt to read it: retry when there are fewer writes")
}

// printBackup prints the backup file: the header, the first page of the export, all pages that follow it, and the
// store, unless that is nil.
func (c *backupCmd) printBackup(e *env, header backupHeader, page exportPage, store *storebackup.Source) error {
	file, err := newBackupWriter(e.stdout, header)
	if err != nil {
		return err
	}
	progress := e.startProgress()
	defer progress.clear()
	var exported int64
	add := func(chunk backupChunk) error {
		exported += int64(len(chunk.Data))
		progress.update("exported %s", formatBytes(exported))
		return file.Add(chunk)
	}
	for {
		if len(page.Data) > 0 { // A node without tables returns one empty page.
			if err := add(page.backupChunk); err != nil {
				return err
			}
		}
		if page.Next == "" {
			break
		}
		if page, err = c.export(e.ctx, page.Next); err != nil {
			return err
		}
	}
	if store != nil {
		if err := c.exportStore(e.ctx, store, add); err != nil {
			return err
		}
	}
	return cmp.Or(file.Finish(), checkLastChunk(page.backupChunk))
}

// noteOwnStore tells the operator if a backup omits the program's own store.
func noteOwnStore(out io.Writer, isOmitted bool) {
	if isOmitted {
		safePrintf(out, "The backup does not include the program's own store (it uses OnPartitionChange, "+
			"OnTransition or OnPosition). Back up and restore that store with its own tools.\n")
	}
}

// errBackupIncomplete means that an intact backup lacks some snapshots of state machines.
var errBackupIncomplete = errors.New("the backup is incomplete")

// checkLastChunk returns errBackupIncomplete if the catalog at the end of an export has gaps.
func checkLastChunk(chunk backupChunk) error {
	// The command also saves chunks that only another build can parse.
	var last struct {
		Catalog struct {
			Gaps []tablebackup.Gap `json:"gaps"`
		} `json:"catalog"`
	}
	if json.Unmarshal(chunk.Data, &last) == nil && len(last.Catalog.Gaps) > 0 {
		return fmt.Errorf("%w: %v; it has everything else: repair the cause, and back up again",
			errBackupIncomplete, last.Catalog.Gaps)
	}
	return nil
}

// getValue returns the value of one metadata key. The error has the code not_found unless the node has that version
// of it. Behind a load balancer, the node may lag behind the one that has listed the keys.
func (c *batchClient) getValue(ctx context.Context, key string, version uint64) (value []byte, err error) {
	err = c.retry(ctx, func(ctx context.Context) (err error) {
		value, err = c.getValueOnce(ctx, key, version)
		return err
	})
	return value, err
}

func (c *batchClient) getValueOnce(ctx context.Context, key string, version uint64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	resp, err := c.openGet(ctx, "data", url.Values{"key": {key}})
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if tag := resp.Header.Get("ETag"); tag != "" && tag != fmt.Sprintf(`"%d"`, version) {
		return nil, &apiError{Code: "not_found", Message: "the node has another version of the key"}
	}
	return io.ReadAll(io.LimitReader(resp.Body, topology.MaxDataValue))
}
