package main

import (
	"fmt"
	"net/url"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// tableCopyCmd copies the keys that one table lacks from another.
type tableCopyCmd struct {
	apiClient
	outputFlags
	From   string `arg:"" help:"Name of the table to read."`
	To     string `arg:"" help:"Name of the table that gets the keys."`
	Prefix string `help:"Copy only the keys with this prefix."`
}

// Help implements kong.HelpProvider.
func (*tableCopyCmd) Help() string {
	return `Use it after "clusterkit restore --as" to bring back lost keys. It cannot tell why a key is missing, so ` +
		"it also brings back the keys that were deleted on purpose. It never overwrites a key, and is safe to " +
		"repeat.\n\nA copy has the same bytes, and the TTL that the key has left. Both tables must exist, with the " +
		"same codec and compatible types. The copy is not atomic, so readers may see a part of the keys."
}

// Validate implements kong.Validatable.
func (c *tableCopyCmd) Validate() error {
	if c.From == "" || c.To == "" {
		return errEmptyTableName
	}
	return nil
}

// Run copies the keys, and prints their number.
func (c *tableCopyCmd) Run(e *env) error {
	total, err := c.copyPages(e)
	if adminclient.HasCode(err, "invalid_request") || adminclient.HasCode(err, "not_found") {
		return err // The same command would fail again.
	}
	if err != nil {
		return fmt.Errorf("%w\nThe pages before the failed one have copied %s. It is safe to repeat the command",
			err, formatKeyCount(total.Copied))
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, total)
	}
	safePrintf(e.stdout, "Copied %s, and skipped %s that %q already has.\n",
		formatKeyCount(total.Copied), formatKeyCount(total.Skipped), c.To)
	return nil
}

// copyPages makes the node copy one page after another, and returns the sum of the finished pages. The values stay
// in the cluster, because their JSON form does not have all their bytes.
func (c *tableCopyCmd) copyPages(e *env) (total tableapi.CopyResult, _ error) {
	progress := e.startProgress()
	defer progress.clear()
	client := c.connect()
	client.HeaderTimeout = tableTimeout
	u := c.Addr.Base.JoinPath(tablePath(c.To), "copy") //#nosec G125 -- the name is escaped
	query := url.Values{"from": {c.From}, "prefix": {c.Prefix}}
	for {
		u.RawQuery = query.Encode()
		var page tableapi.CopyResult
		if err := client.PostBytes(e.ctx, u, "application/json", nil, &page); err != nil {
			return total, err
		}
		total.Copied += page.Copied
		total.Skipped += page.Skipped
		if page.Cursor == "" {
			return total, nil
		}
		progress.update("copied %s, skipped %s", formatKeyCount(total.Copied), formatKeyCount(total.Skipped))
		query.Set("cursor", page.Cursor)
	}
}
