package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// This file backs up and restores the settings and the custom data.

// maxListAttempts limits how often listData rereads the custom data from a node that lists no values.
const maxListAttempts = 10

// keyListing is the response of GET /data.
type keyListing struct {
	Version uint64      `json:"version"`
	Keys    []listedKey `json:"keys"`
}

type listedKey struct {
	Key   string `json:"key"`
	Bytes int    `json:"bytes"`
	// Version is that of the last write.
	Version uint64 `json:"version"`
	Value   []byte `json:"value"`
}

func (k listedKey) lacksValue() bool { return len(k.Value) < k.Bytes }

// readMetadata adds the settings and the custom data to header.
func readMetadata(ctx context.Context, c *adminclient.Batch, header *Header) error {
	if err := c.Get(ctx, "settings", nil, &header.Settings); err != nil {
		return err
	}
	listing, err := listData(ctx, c)
	header.Version, header.Data = listing.Version, make(map[string][]byte, len(listing.Keys))
	for _, key := range listing.Keys {
		header.Data[key.Key] = append([]byte{}, key.Value...) // The file has "" for an empty value.
	}
	return err
}

// listKeys lists the custom data. A node of release 0.1.0 lists no values.
func listKeys(ctx context.Context, c *adminclient.Batch) (listing keyListing, err error) {
	err = c.Get(ctx, "data", url.Values{"values": {"true"}}, &listing)
	if adminclient.HasCode(err, "invalid_parameter") {
		err = c.Get(ctx, "data", nil, &listing)
	}
	return listing, err
}

// listData returns the custom data of one moment, with its values. If the node lists none, listData reads each, and
// starts again unless a second list has the same versions.
func listData(ctx context.Context, c *adminclient.Batch) (keyListing, error) {
	var read keyListing
	for range maxListAttempts + 1 {
		listing, err := listKeys(ctx, c)
		if err != nil || !slices.ContainsFunc(listing.Keys, listedKey.lacksValue) {
			return listing, err
		}
		isCurrent := func(a, b listedKey) bool { return a.Key == b.Key && a.Version == b.Version && !a.lacksValue() }
		if slices.EqualFunc(read.Keys, listing.Keys, isCurrent) {
			return read, nil
		}
		for i, key := range listing.Keys {
			listing.Keys[i].Value, err = getValue(ctx, c, key.Key, key.Version)
			if err != nil && !adminclient.HasCode(err, "not_found") {
				return keyListing{}, err
			}
		}
		read = listing
	}
	return keyListing{}, errors.New(
		"the metadata changed during every attempt to read it: retry when there are fewer writes")
}

// getValue returns the value of one metadata key. The error has the code not_found unless the node has that version
// of it. Behind a load balancer, the node may lag behind the one that has listed the keys.
func getValue(ctx context.Context, c *adminclient.Batch, key string, version uint64) (value []byte, err error) {
	err = c.Retry(ctx, func(ctx context.Context) (err error) {
		value, err = getValueOnce(ctx, c, key, version)
		return err
	})
	return value, err
}

func getValueOnce(ctx context.Context, c *adminclient.Batch, key string, version uint64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ResponseTimeout)
	defer cancel()
	resp, err := c.Open(ctx, "data", url.Values{"key": {key}})
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if tag := netutil.OriginalETag(resp.Header.Get("ETag")); tag != "" && tag != fmt.Sprintf(`"%d"`, version) {
		return nil, &adminclient.Error{Code: "not_found", Message: "the node has another version of the key"}
	}
	return io.ReadAll(io.LimitReader(resp.Body, topology.MaxDataValue))
}

// checkMetadata sets r.DataKeys. It returns an error if they do not fit, or would replace other values.
func (r *Restoration) checkMetadata(ctx context.Context) error {
	existing, err := listKeys(ctx, r.client)
	if err != nil {
		return err
	}
	if r.DataKeys, err = planMetadata(r.Header, existing); err != nil || r.options.Overwrite {
		return err
	}
	for _, entry := range existing.Keys {
		restored, isRestored := r.Header.Data[entry.Key]
		if !isRestored {
			continue
		}
		if entry.lacksValue() {
			if entry.Value, err = getValue(ctx, r.client, entry.Key, entry.Version); err != nil {
				return err
			}
		}
		if !bytes.Equal(entry.Value, restored) {
			return fmt.Errorf("the custom data %q has another value in this cluster: pass --overwrite to replace it, "+
				"or restore only tables with --table", entry.Key)
		}
		r.equalKeys[entry.Key] = true
	}
	return nil
}

// writeSettings raises the fencing tokens, and restores the settings.
func (r *Restoration) writeSettings(ctx context.Context) error {
	header := r.Header
	var begun struct {
		adminclient.Result
		Settings api.SettingsDocument `json:"settings"`
	}
	// Tokens that are ahead of the clock stay as far ahead, so that a later restore of the same backup exceeds the
	// tokens of this one too. A revision is a nanosecond.
	revision := header.Revision
	if at := r.tokenTime; !at.IsZero() && revision > uint64(at.UnixNano()) { //#nosec G115 -- it is after 1970
		revision += uint64(max(r.options.Now().Sub(at), 0)) //#nosec G115 -- it is not negative
	}
	request := map[string]any{"settings": header.Settings, "revision": revision}
	if err := r.client.Post(ctx, "backup/begin", request, &begun); err != nil {
		return err
	}
	r.Result = begun.Result
	for _, note := range describeKeptSettings(begun.Settings.Settings(), header.Settings.Settings()) {
		r.Notes = append(r.Notes, note+` Use "clusterkit settings" to change it.`)
	}
	return nil
}

// writeMetadata restores one key of the custom data. Without --overwrite, it only creates the key, so that it keeps
// a value that an application has set since the check.
func (r *Restoration) writeMetadata(ctx context.Context, key string) error {
	if r.equalKeys[key] {
		return nil
	}
	query := url.Values{"key": {key}}
	if !r.options.Overwrite {
		query.Set("if_version", "0")
	}
	err := r.client.Retry(ctx, func(ctx context.Context) error {
		u := r.client.Addr.Base.JoinPath("data")
		u.RawQuery = query.Encode()
		return r.client.PostBytes(ctx, u, "application/octet-stream", r.Header.Data[key], &r.Result)
	})
	if !adminclient.HasCode(err, "conflict") {
		return err
	}
	// An attempt whose response was lost may have created the key.
	if checkErr := r.checkMetadata(ctx); checkErr != nil || r.equalKeys[key] {
		return checkErr
	}
	return err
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
	compare("heal-after", DescribeHealAfter(cluster), DescribeHealAfter(backup))
	return notes
}

// planMetadata returns the metadata keys to restore, or an error if they do not fit with the existing ones. Values
// that shrink come first, so that no intermediate state exceeds the limit.
func planMetadata(header Header, existing keyListing) ([]string, error) {
	keys := slices.Sorted(maps.Keys(header.Data))
	sizes := make(map[string]int)
	for _, entry := range existing.Keys {
		sizes[entry.Key] = len(entry.Key) + entry.Bytes
	}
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

// DescribeHealAfter formats HealAfter, whose default depends on the node that has failed.
func DescribeHealAfter(s topology.Settings) string {
	if s.HealAfter == 0 {
		return "default (1m0s, or 2s with volatile data or only OnPartitionChange)"
	}
	return s.HealAfter.String()
}
