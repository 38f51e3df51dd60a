package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
)

const (
	// tableTimeout limits one request to a table. It is longer than the node's write timeout, so that the node's
	// own error arrives first.
	tableTimeout = 35 * time.Second
	// deletePageKeys is small enough for several progress reports per second.
	deletePageKeys = 4096
)

// tableCmd groups the commands for the tables of package replica.
type tableCmd struct {
	List    tableListCmd    `cmd:"" help:"List the tables with their estimated size, request rate and latency."`
	Get     tableGetCmd     `cmd:"" help:"Print the value of a key."`
	Put     tablePutCmd     `cmd:"" help:"Write the value of a key."`
	Delete  tableDeleteCmd  `cmd:"" help:"Delete a key, or all keys with a prefix."`
	Scan    tableScanCmd    `cmd:"" help:"Print keys and values in key order."`
	Copy    tableCopyCmd    `cmd:"" help:"Copy the keys that a table lacks from another table."`
	Import  tableImportCmd  `cmd:"" help:"Write many keys from JSON Lines, such as those of \"table scan -o json\"."`
	Watch   tableWatchCmd   `cmd:"" help:"Stream the changes of a key or of a prefix."`
	Changes tableChangesCmd `cmd:"" help:"List the changes of a period from an archive, with their old values."`
	Revert  tableRevertCmd  `cmd:"" help:"Take back the changes that \"table changes\" has listed."`

	Describe tableDescribeCmd `cmd:"" help:"Show the codec, type, options and size of a table, and the nodes that declare it."`
	Alter    tableAlterCmd    `cmd:"" help:"Change the recorded options of a table."`
	Drop     tableDropCmd     `cmd:"" help:"Delete a table that no node declares, with all its keys."`
}

// tableClient is a client of one table's keys on a node's HTTP API. The commands that access data embed it.
type tableClient struct {
	apiClient
	outputFlags
	Table string `arg:"" help:"Name of the table."`
}

// tablePath returns the escaped path of a table. Escaping the dots keeps the name ".." from being a path operation.
func tablePath(name string) string {
	return "tables/" + strings.ReplaceAll(url.PathEscape(name), ".", "%2E")
}

// keysURL returns the URL of the table's keys.
func (c *tableClient) keysURL(query url.Values) *url.URL {
	u := c.Addr.Base.JoinPath(tablePath(c.Table), "keys") //#nosec G125 -- the name is escaped
	u.RawQuery = query.Encode()
	return u
}

// call sends one request, and decodes the response into result unless that is nil. It returns the type of the
// table's values if the node has reported it, even after an error.
func (c *tableClient) call(
	ctx context.Context, method string, query url.Values, body []byte, header http.Header, result any,
) (valueType, error) {
	return c.exchange(ctx, method, query, body, header, func(resp *http.Response) error {
		if result == nil {
			return resp.Body.Close()
		}
		return adminclient.DecodeResponse(resp, result)
	})
}

// exchange is call with a function that reads and closes a successful response.
func (c *tableClient) exchange(
	ctx context.Context, method string, query url.Values, body []byte, header http.Header,
	read func(*http.Response) error,
) (valueType, error) {
	ctx, cancel := context.WithTimeout(ctx, tableTimeout)
	defer cancel()
	api := c.connect()
	api.HeaderTimeout = tableTimeout
	resp, err := api.Send(ctx, method, c.keysURL(query), bytes.NewReader(body), header)
	if apiErr, ok := errors.AsType[*adminclient.Error](err); ok {
		return valueTypeOf(apiErr.Header), err
	}
	if err != nil {
		return "", err
	}
	if valueTypeOf(resp.Header) == "" {
		_ = resp.Body.Close() // the body is of no use
		return "", adminclient.NotAPIError(resp.Request.URL, "no Value-Type header")
	}
	return valueTypeOf(resp.Header), read(resp)
}

// getEntry reads one key. It returns a nil entry if the table exists but the key does not.
func (c *tableClient) getEntry(ctx context.Context, key string) (*tableEntry, valueType, error) {
	var entry tableEntry
	kind, err := c.call(ctx, http.MethodGet, url.Values{"key": {key}, "entry": {"true"}}, nil, nil, &entry)
	if kind != "" && adminclient.HasCode(err, "not_found") {
		return nil, kind, nil
	}
	if err != nil {
		return nil, kind, err
	}
	return &entry, kind, nil
}

// explainWriteError adds a warning to an error after which a write may have taken effect.
func explainWriteError(err error) error {
	unreachable, ok := errors.AsType[*adminclient.UnreachableError](err)
	if adminclient.HasCode(err, "unknown_outcome") || (ok && unreachable.MayHaveArrived()) {
		return fmt.Errorf("%w\nThe write may or may not have taken effect: read the key to find out", err)
	}
	return err
}

// tableGetCmd prints one value.
type tableGetCmd struct {
	tableClient
	Name string `arg:"" name:"key" help:"Key to read."`
	Raw  bool   `help:"Print the exact bytes of a string or []byte value, for a file or a pipe."`
}

// Help implements kong.HelpProvider.
func (*tableGetCmd) Help() string {
	return "A string is printed as text, binary data as a hex dump, and any other value as JSON, whatever its " +
		"codec. With -o json, the output also has the revision and the TTL. The exit status is 1 if the key does " +
		"not exist."
}

// Validate implements kong.Validatable.
func (c *tableGetCmd) Validate() error {
	if c.Raw && c.wantsJSON() {
		return errors.New("--raw and -o json conflict: use one of them")
	}
	return nil
}

// Run prints the value.
func (c *tableGetCmd) Run(e *env) error {
	if err := refuseTerminal(e.stdout); c.Raw && err != nil {
		return fmt.Errorf("%w; to read the value, omit --raw", err)
	}
	entry, kind, err := c.getEntry(e.ctx, c.Name)
	switch {
	case err != nil:
		return err
	case entry == nil:
		return fmt.Errorf("table %q has no key %q", c.Table, c.Name)
	case c.wantsJSON():
		return printJSON(e.stdout, entry)
	case c.Raw:
		return entry.writeRaw(e.stdout, kind)
	}
	return entry.printValue(e.stdout, kind)
}

// tableDeleteCmd deletes one key or many.
type tableDeleteCmd struct {
	tableClient
	Name       string `arg:"" name:"key" optional:"" help:"Key to delete."`
	Prefix     string `help:"Delete all keys with this prefix."`
	All        bool   `help:"Delete all keys of the table."`
	IfExists   bool   `help:"Fail if the key does not exist."`
	IfRevision uint64 `placeholder:"REVISION" help:"Delete the key only if it has this revision."`
}

// Help implements kong.HelpProvider.
func (*tableDeleteCmd) Help() string {
	return "Deleting a key that does not exist is not an error. Deleting many keys is not atomic: a key that is " +
		`written during the command may remain. To preview the keys, run "clusterkit table scan --keys-only".`
}

// Validate implements kong.Validatable. An empty key or prefix is refused, so that an unset shell variable
// cannot clear a table.
func (c *tableDeleteCmd) Validate() error {
	selectors := 0
	for _, given := range []bool{c.Name != "", c.Prefix != "", c.All} {
		if given {
			selectors++
		}
	}
	if selectors != 1 {
		return errors.New("give exactly one of a key, a --prefix that is not empty, and --all")
	}
	if (c.IfExists || c.IfRevision != 0) && c.Name == "" {
		return errors.New("--if-exists and --if-revision apply to one key: remove --prefix and --all")
	}
	return nil
}

// Run deletes the keys.
func (c *tableDeleteCmd) Run(e *env) error {
	if c.Name == "" {
		return c.deleteMany(e)
	}
	header := http.Header{}
	switch {
	case c.IfRevision != 0:
		header.Set("If-Match", entityTag(c.IfRevision))
	case c.IfExists:
		header.Set("If-Match", "*")
	}
	_, err := c.call(e.ctx, http.MethodDelete, url.Values{"key": {c.Name}}, nil, header, nil)
	if header.Get("If-Match") == "*" && adminclient.HasCode(err, "condition_failed") {
		return missingKeyError(c.Name)
	}
	if err != nil {
		return explainWriteError(err)
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, map[string]string{"table": c.Table, "key": c.Name})
	}
	safePrintf(e.stdout, "Deleted %q.\n", c.Name)
	return nil
}

func (c *tableDeleteCmd) deleteMany(e *env) error {
	deleted, err := c.deletePages(e)
	if err != nil {
		return fmt.Errorf("%w\nDeleted at least %s before that. It is safe to repeat the command",
			err, formatKeyCount(deleted))
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, map[string]any{"table": c.Table, "prefix": c.Prefix, "deleted": deleted})
	}
	safePrintf(e.stdout, "Deleted %s.\n", formatKeyCount(deleted))
	return nil
}

// deletePages deletes one page after another, and returns the number of keys that are known to be deleted.
func (c *tableDeleteCmd) deletePages(e *env) (deleted int, err error) {
	progress := e.startProgress()
	defer progress.clear()
	query := url.Values{"limit": {strconv.Itoa(deletePageKeys)}}
	if c.All {
		query.Set("all", "true")
	} else {
		query.Set("prefix", c.Prefix)
	}
	for {
		var page struct {
			Deleted int    `json:"deleted"`
			Cursor  string `json:"cursor"`
		}
		if _, err := c.call(e.ctx, http.MethodDelete, query, nil, nil, &page); err != nil {
			return deleted, err
		}
		deleted += page.Deleted
		if page.Cursor == "" {
			return deleted, nil
		}
		progress.update("deleted %s", formatKeyCount(deleted))
		query.Set("cursor", page.Cursor)
	}
}

// entityTag returns the ETag of a revision.
func entityTag(revision uint64) string { return fmt.Sprintf(`"%d"`, revision) }
