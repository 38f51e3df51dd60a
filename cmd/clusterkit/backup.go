package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/cmd/clusterkit/internal/backupfile"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/topology"
)

// backupCmd writes a backup to standard output.
type backupCmd struct{ batchClient }

// Help implements kong.HelpProvider.
func (*backupCmd) Help() string {
	return "The backup contains the cluster settings, a consistent snapshot of the replicated metadata " +
		"(SetCustomData), and the tables of package replica. Tables are not a point-in-time snapshot: each key " +
		"has a value that it held during the backup. Data in your own store is included only if the store " +
		`implements clusterkit.BackupStore. Use "clusterkit restore" to load the backup.`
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

// Run writes the backup. To get a consistent snapshot of the metadata, it lists the key versions
// before and after reading the values, and retries if they differ.
func (c *backupCmd) Run(e *env) error {
	var header backupfile.Header
	var err error
	if header.ClusterID, err = c.pinCluster(e.ctx); err != nil {
		return err
	}
	if err := c.get(e.ctx, "settings", nil, &header.Settings); err != nil {
		return err
	}
	var before keyListing
	if err := c.get(e.ctx, "data", nil, &before); err != nil {
		return err
	}
	for range maxBackupAttempts {
		header.Version = before.Version
		header.Data = make(map[string][]byte, len(before.Keys))
		complete := true
		for _, key := range before.Keys {
			err := retryRequest(e.ctx, func() (err error) {
				header.Data[key.Key], err = c.getValue(e.ctx, key.Key, key.Version)
				return err
			})
			if hasErrorCode(err, "not_found") {
				complete = false
			} else if err != nil {
				return err
			}
		}
		var after keyListing
		if err := c.get(e.ctx, "data", nil, &after); err != nil {
			return err
		}
		if complete && reflect.DeepEqual(before.Keys, after.Keys) {
			return c.printBackup(e, header)
		}
		before = after
	}
	return errors.New("the metadata changed during every attempt to read it: retry when there are fewer writes")
}

// printBackup prints the backup file, with the chunks of all backup stores.
func (c *backupCmd) printBackup(e *env, header backupfile.Header) error {
	file, err := backupfile.NewWriter(e.stdout, header)
	if err != nil {
		return err
	}
	progress := e.startProgress()
	defer progress.clear()
	cursor := ""
	var exported int64
	for {
		var page struct {
			backupfile.Chunk
			Next string `json:"next"` // empty in the last page
		}
		if err := c.post(e.ctx, "backup/export", map[string]string{"from": cursor}, &page); err != nil {
			return err
		}
		if len(page.Data) > 0 { // A node without backup stores returns one empty page.
			if err := file.Add(page.Chunk); err != nil {
				return err
			}
		}
		if page.Next == "" {
			return file.Finish()
		}
		exported += int64(len(page.Data))
		progress.update("exported %s", formatBytes(exported))
		cursor = page.Next
	}
}

// getValue returns the value of one metadata key. The error has the code not_found unless the node has that version
// of it. Behind a load balancer, the node may lag behind the one that has listed the keys.
func (c *backupCmd) getValue(ctx context.Context, key string, version uint64) ([]byte, error) {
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

// restoreCmd loads a backup into a cluster.
type restoreCmd struct {
	batchClient
	File string `arg:"" type:"existingfile" help:"File written by \"clusterkit backup\", or - for standard input."`
}

// Help implements kong.HelpProvider.
func (*restoreCmd) Help() string {
	return "The command verifies the whole backup, including its stores, tables and types, " +
		"before it writes anything. Keys that are not in the backup are left unchanged. " +
		"It raises all fencing tokens, and skips settings that would weaken the cluster or block its writes. " +
		"A failed restore is safe to retry."
}

// Run verifies the backup. It then restores the settings, the metadata and the application data.
func (c *restoreCmd) Run(e *env) error {
	if c.File == "-" {
		return c.restoreStream(e, e.stdin)
	}
	file, err := os.Open(c.File)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // opened read-only
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return c.restoreStream(e, file)
	}
	return c.restore(e, file)
}

// restoreStream copies r to a temporary file, because restore reads the backup several times.
func (c *restoreCmd) restoreStream(e *env, r io.Reader) error {
	file, err := os.CreateTemp("", "clusterkit-restore-")
	if err != nil {
		return err
	}
	defer func() {
		_ = file.Close()
		_ = os.Remove(file.Name())
	}()
	if _, err := io.Copy(file, r); err != nil {
		return fmt.Errorf("copying the backup to a temporary file: %w", err)
	}
	return c.restore(e, file)
}

func (c *restoreCmd) restore(e *env, file io.ReadSeeker) error {
	if _, err := c.pinCluster(e.ctx); err != nil {
		return err
	}
	var (
		result       operationResult
		clusterID    string
		keys, chunks int
		settingNotes []string
	)
	restoreHeader := func(header backupfile.Header) error {
		clusterID = header.ClusterID
		var existing keyListing
		if err := c.get(e.ctx, "data", nil, &existing); err != nil {
			return err
		}
		ordered, err := planMetadata(header, existing)
		if err != nil {
			return err
		}
		var begun struct {
			operationResult
			Settings api.SettingsDocument `json:"settings"`
		}
		if err := c.post(e.ctx, "backup/begin", map[string]any{"settings": header.Settings}, &begun); err != nil {
			return err
		}
		result = begun.operationResult
		settingNotes = describeKeptSettings(begun.Settings.Settings(), header.Settings.Settings())
		for _, key := range ordered {
			set := func() error { return c.setValue(e.ctx, key, header.Data[key], &result) }
			if err := retryRequest(e.ctx, set); err != nil {
				return fmt.Errorf("key %q: %w", key, err)
			}
			keys++
		}
		return nil
	}
	progress := e.startProgress()
	total, err := c.checkChunks(e.ctx, file, progress)
	importer := c.batchClient
	importer.headerTimeout = importTimeout
	restoreChunk := func(chunk backupfile.Chunk) error {
		progress.update("restored %d of %d chunks (%d%%)", chunks, total, 100*chunks/max(total, 1))
		chunks++
		return importer.post(e.ctx, "backup", chunk, &result)
	}
	if err == nil {
		err = backupfile.Read(file, restoreHeader, restoreChunk)
	}
	progress.clear()
	if err != nil {
		return err
	}
	safePrintf(e.stdout, "Done (topology version %d). Restored the settings, %d keys and %d table chunks "+
		"from cluster %s.\n", result.Version, keys, chunks, clusterID)
	for _, note := range settingNotes {
		safePrintf(e.stdout, "%s Use \"clusterkit settings\" to change it.\n", note)
	}
	return nil
}

// describeKeptSettings returns a sentence for each setting of the backup that the cluster has not taken.
func describeKeptSettings(cluster, backup topology.Settings) []string {
	backup = backup.Or(cluster)
	var notes []string
	compare := func(name string, kept, skipped any) {
		if kept != skipped {
			notes = append(notes, fmt.Sprintf("This cluster keeps %s %v, and the backup has %v.", name, kept, skipped))
		}
	}
	compare("replication-factor", cluster.ReplicationFactor, backup.ReplicationFactor)
	compare("min-in-sync-replicas", cluster.MinInSyncReplicas, backup.MinInSyncReplicas)
	compare("max-voters", cluster.MaxVoters, backup.MaxVoters)
	compare("heal-after", cluster.HealAfter, backup.HealAfter)
	return notes
}

// planMetadata returns the metadata keys to restore, or an error if they do not fit with the existing ones. Values
// that shrink come first, so that no intermediate state exceeds the limit.
func planMetadata(header backupfile.Header, existing keyListing) ([]string, error) {
	keys := slices.DeleteFunc(sortedKeys(header.Data), func(key string) bool { return key == fsm.LegacyOffsetsKey })
	sizes := make(map[string]int)
	for _, entry := range existing.Keys {
		sizes[entry.Key] = len(entry.Key) + entry.Bytes
	}
	delete(sizes, fsm.LegacyOffsetsKey) // The start of the restore removes it.
	growth := func(key string) int { return len(key) + len(header.Data[key]) - sizes[key] }
	slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(growth(a), growth(b)) })

	for _, key := range keys {
		sizes[key] += growth(key)
	}
	total := 0
	for _, size := range sizes {
		total += size
	}
	if len(sizes) > topology.MaxDataKeys || total > topology.MaxDataBytes {
		return nil, fmt.Errorf("the custom data of the backup and of this cluster have %d keys and %d bytes, "+
			"and the limits are %d and %d: delete some keys of this cluster",
			len(sizes), total, topology.MaxDataKeys, topology.MaxDataBytes)
	}
	return keys, nil
}

// checkChunks asks the node whether it has every store, and can restore every table chunk. It writes nothing.
// It returns the number of chunks in the file.
func (c *restoreCmd) checkChunks(ctx context.Context, file io.ReadSeeker, progress *progressLine) (int, error) {
	chunks := 0
	checkedStores := make(map[string]bool)
	checkChunk := func(chunk backupfile.Chunk) error {
		progress.update("checked %d chunks", chunks)
		chunks++
		if chunk.Store == topology.TableStore {
			chunk.Data = fmt.Appendf(nil, `{"check":%s}`, chunk.Data)
			return c.post(ctx, "backup", chunk, new(operationResult))
		}
		if checkedStores[chunk.Store] {
			return nil
		}
		checkedStores[chunk.Store] = true
		return c.post(ctx, "backup", map[string]string{"store": chunk.Store}, new(operationResult))
	}
	err := backupfile.Read(file, func(backupfile.Header) error { return nil }, checkChunk)
	return chunks, err
}

// setValue writes one metadata key.
func (c *restoreCmd) setValue(ctx context.Context, key string, value []byte, result *operationResult) error {
	u := c.Addr.base.JoinPath("data")
	u.RawQuery = url.Values{"key": {key}}.Encode()
	return c.postBytes(ctx, u, "application/octet-stream", value, result)
}

const (
	// maxBatchAttempts is how often a batchClient sends one request.
	maxBatchAttempts = 6
	// importTimeout limits the import of one chunk, which can write to thousands of partitions. An attempt that
	// times out has to start over. The node gives up much sooner if the import makes no progress.
	importTimeout = 5 * time.Minute
	// minBatchBackoff and maxBatchBackoff bound the pause between two attempts.
	minBatchBackoff = 50 * time.Millisecond
	maxBatchBackoff = time.Second
)

// temporaryErrorCodes are the codes of the API errors that another node, or a later attempt, may not return.
var temporaryErrorCodes = []string{"not_ready", "no_leader", "unknown", "too_many_streams", "overloaded"}

// batchClient is the client of a command that sends many idempotent requests. Behind a load balancer, each may reach
// another node. The client retries a request if its node fails, and keeps all requests within one cluster.
type batchClient struct{ apiClient }

// pinCluster makes nodes of other clusters reject all later requests. It returns the cluster's ID.
func (c *batchClient) pinCluster(ctx context.Context) (string, error) {
	var document api.Document
	if err := c.get(ctx, "cluster", nil, &document); err != nil {
		return "", err
	}
	c.clusterID = document.Cluster.ID
	return c.clusterID, nil
}

// get is apiClient.get with retries.
func (c *batchClient) get(ctx context.Context, path string, query url.Values, result any) error {
	return retryRequest(ctx, func() error { return c.apiClient.get(ctx, path, query, result) })
}

// post is apiClient.post with retries.
func (c *batchClient) post(ctx context.Context, path string, request, result any) error {
	return retryRequest(ctx, func() error { return c.apiClient.post(ctx, path, request, result) })
}

// retryRequest calls send until it succeeds, a node refuses the request, or the attempts are used up.
func retryRequest(ctx context.Context, send func() error) error {
	for attempt := 1; ; attempt++ {
		err := send()
		apiErr, responded := errors.AsType[*apiError](err)
		refused := responded && !slices.Contains(temporaryErrorCodes, apiErr.Code)
		incompatible := errors.Is(err, version.ErrIncompatible)
		if err == nil || refused || incompatible || attempt == maxBatchAttempts {
			return err
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minBatchBackoff, maxBatchBackoff)) {
			return err
		}
	}
}
