package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"reflect"

	"github.com/skshohagmiah/clusterkit/topology"
)

// kept is what a cluster was told and another one can be told again: nothing of nodes,
// partitions or votes, which are the other cluster's own.
type kept struct {
	ClusterID string                    `json:"cluster_id"`
	Version   uint64                    `json:"version"` // of the map
	Settings  topology.SettingsDocument `json:"settings"`
	Data      map[string][]byte         `json:"data"` // the replicated metadata
	// Pieces says that some follow: a file without any was cut short.
	Pieces bool `json:"pieces,omitempty"`
}

// piece is a part of what the application keeps with its nodes.
type piece struct {
	Store string          `json:"store"`
	Data  json.RawMessage `json:"data"`
	Next  string          `json:"next,omitempty"`
}

// backup prints what a cluster was told.
type backup struct{ api }

// Help implements kong.HelpProvider.
func (*backup) Help() string {
	return `It holds the settings and the replicated metadata (SetCustomData) as they were at one moment, and each key ` +
		`of the tables of package replica as it was at some moment meanwhile, for "clusterkit restore". What else ` +
		`partitions hold is your store's, and is not in it, unless that is a clusterkit.Archive.`
}

// backupTries is how often a cluster is read whose metadata changes meanwhile.
const backupTries = 10

// listed are the keys of the metadata, each with the version that set it last.
type listed struct {
	Version uint64 `json:"version"`
	Keys    []struct {
		Key     string `json:"key"`
		Version uint64 `json:"version"`
	} `json:"keys"`
}

// Run implements the command.
func (c *backup) Run(e *env) error {
	var k kept
	var cluster topology.Document
	if err := errors.Join(c.get(e.ctx, "cluster", nil, &cluster),
		c.get(e.ctx, "settings", nil, &k.Settings)); err != nil {
		return err
	}
	k.ClusterID = cluster.Cluster.ID
	var before listed
	if err := c.get(e.ctx, "data", nil, &before); err != nil {
		return err
	}
	for range backupTries {
		k.Version, k.Data = before.Version, make(map[string][]byte, len(before.Keys))
		for _, key := range before.Keys {
			value, err := c.value(e.ctx, key.Key)
			if no, ok := errors.AsType[*refused](err); err != nil && !(ok && no.Code == "not_found") {
				return err
			}
			k.Data[key.Key] = value
		}
		var after listed
		if err := c.get(e.ctx, "data", nil, &after); err != nil {
			return err
		}
		if reflect.DeepEqual(before.Keys, after.Keys) {
			return c.print(e, k)
		}
		before = after
	}
	return errors.New("the metadata changes all the time, and was never read as it was at one moment: " +
		"try again when less is written")
}

// print prints k, and what the application keeps with its nodes.
func (c *backup) print(e *env, k kept) error {
	for from, first := "", true; first || from != ""; first = false {
		var p piece
		if err := c.post(e.ctx, "archive/export", map[string]string{"from": from}, &p); err != nil {
			return err
		}
		if k.Pieces = p.Store != ""; first {
			if err := printJSON(e.out, k); err != nil {
				return err
			}
		}
		if from = p.Next; !k.Pieces {
			return nil
		}
		if err := json.NewEncoder(e.out).Encode(p); err != nil {
			return err
		}
	}
	return nil
}

func (c *backup) value(ctx context.Context, key string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	resp, err := c.open(ctx, "data", url.Values{"key": {key}}, nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	return io.ReadAll(io.LimitReader(resp.Body, topology.MaxDataValue))
}

// restore tells a cluster what another one was told.
type restore struct {
	api
	File string `arg:"" type:"existingfile" help:"What \"clusterkit backup\" has printed."`
}

// Help implements kong.HelpProvider.
func (*restore) Help() string {
	return `Keys that are not in the file stay. It may be done again when it has failed.`
}

// Run implements the command.
func (c *restore) Run(e *env) error {
	f, err := os.Open(c.File)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // it was only read
	from := json.NewDecoder(f)
	var k kept
	if err := from.Decode(&k); err != nil || k.ClusterID == "" {
		return fmt.Errorf("%s is no backup of a cluster (%w): take what \"clusterkit backup\" prints", c.File, err)
	}
	var d done
	if err := c.post(e.ctx, "settings", k.Settings, &d); err != nil {
		return err
	}
	for _, key := range sortedKeys(k.Data) {
		if err := c.set(e.ctx, key, k.Data[key], &d); err != nil {
			return fmt.Errorf("key %q: %w", key, err)
		}
	}
	pieces, whole := 0, !k.Pieces
	for ; ; pieces++ {
		var p piece
		if err := from.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return fmt.Errorf("%s after %d pieces: %w: it was cut short", c.File, pieces, err)
		}
		whole = p.Next == ""
		if err := c.post(e.ctx, "archive", p, &d); err != nil {
			return err
		}
	}
	if !whole {
		return fmt.Errorf("%s ends after %d pieces, and names another: it was cut short", c.File, pieces)
	}
	say(e.out, "Done, with version %d: the settings, %d keys and %d pieces of tables of cluster %s.\n",
		d.Version, len(k.Data), pieces, k.ClusterID)
	return nil
}

func (c *restore) set(ctx context.Context, key string, value []byte, into *done) error {
	ctx, cancel := context.WithTimeout(ctx, operateWithin)
	defer cancel()
	u := c.Addr.base.JoinPath("data")
	u.RawQuery = url.Values{"key": {key}}.Encode()
	resp, err := c.send(ctx, http.MethodPost, u, bytes.NewReader(value),
		http.Header{"Content-Type": {"application/octet-stream"}})
	if err != nil {
		return err
	}
	return c.read(resp, into)
}
