package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// post is the command for the operations that have none of their own.
type post struct {
	api
	Path string `arg:"" placeholder:"PATH" help:"Of the operation, such as nodes/node-3/drain."`
	Body string `arg:"" optional:"" default:"{}" placeholder:"JSON" help:"What it takes, such as '{\"ttl\":\"2m\"}'."`
}

// Help implements kong.HelpProvider.
func (*post) Help() string {
	return `Any operation of the HTTP API; /openapi.yaml of a node describes them. On the node's own machine, with an account that can read its DataDir, no token is needed.`
}

// Run implements the command.
func (c *post) Run(e *env) error {
	ctx, cancel := context.WithTimeout(e.ctx, operateWithin)
	defer cancel()
	at, err := url.Parse(c.Path)
	if err != nil || at.Host != "" {
		return fmt.Errorf("%q: write the path of an operation, such as nodes/node-3/drain", c.Path)
	}
	u := c.Addr.base.JoinPath(at.Path) //#nosec G125 -- the operator says which path he wants
	u.RawQuery = at.RawQuery
	resp, err := c.send(ctx, http.MethodPost, u, strings.NewReader(c.Body),
		http.Header{"Content-Type": {"application/json"}})
	if err != nil {
		return err
	}
	var done struct {
		Version uint64 `json:"version"`
	}
	if err := c.read(resp, &done); err != nil {
		return err
	}
	say(e.out, "Done, with version %d.\n", done.Version)
	return nil
}
