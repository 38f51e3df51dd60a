package main

import (
	"fmt"
	"net/url"
)

// postCmd calls an API operation that has no dedicated command.
type postCmd struct {
	apiClient
	Path string `arg:"" placeholder:"PATH" help:"API path, such as nodes/node-3/drain."`
	Body string `arg:"" optional:"" default:"{}" placeholder:"JSON" help:"Request body, such as '{\"ttl\":\"2m\"}'."`
}

// Help implements kong.HelpProvider.
func (*postCmd) Help() string {
	return "Every node describes its API at /openapi.yaml. You do not need a token if you run this command " +
		"on the node's host, as a user who can read its data directory."
}

// Run sends the request and prints the resulting topology version.
func (c *postCmd) Run(e *env) error {
	target, err := url.Parse(c.Path)
	if err != nil || target.Host != "" {
		return fmt.Errorf("invalid path %q: use an API path, such as nodes/node-3/drain", c.Path)
	}
	u := c.Addr.base.JoinPath(target.Path) //#nosec G125 -- the operator chooses the path
	u.RawQuery = target.RawQuery
	var result operationResult
	if err := c.postBytes(e.ctx, u, "application/json", []byte(c.Body), &result); err != nil {
		return err
	}
	safePrintf(e.stdout, "Done (topology version %d).\n", result.Version)
	return nil
}
