package register

import (
	"context"
	"fmt"
)

// Transport sends requests to members. It may lose or reorder them.
type Transport interface {
	// Send starts a request and returns without waiting. It delivers exactly one Result to
	// results, which must have buffer space for it.
	Send(to Member, q *Request, results chan<- Result)
}

// Result is a member's Response, or the error that prevented one.
type Result struct {
	From Member
	Response
	// Err is a transport error. The member may or may not have executed the request.
	Err error
}

// check returns nil if the member responded with StatusOK.
func (r *Result) check() error {
	switch {
	case r.Err != nil:
		return r.Err
	case r.Status == StatusOK:
		return nil
	case r.Status == StatusFailed:
		return fmt.Errorf("register: request to %s failed: %.200s", r.From.Node, r.Error)
	}
	return fmt.Errorf("register: %s rejected the request: %v", r.From.Node, r.Status)
}

// call sends a request to one member and waits. Any status except StatusOK is an error.
func call(ctx context.Context, t Transport, to Member, q *Request) (Response, error) {
	results := make(chan Result, 1)
	t.Send(to, q, results)
	select {
	case result := <-results:
		return result.Response, result.check()
	case <-ctx.Done():
		return Response{}, ctx.Err()
	}
}

// FetchConfig returns the newest Config of a partition that a member knows. It waits for at most
// one second.
func FetchConfig(ctx context.Context, t Transport, from Member, partition int) (Config, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	response, err := call(ctx, t, from, &Request{Op: OpConfig, Partition: partition})
	if err != nil {
		return Config{}, err
	}
	return response.Config, response.Config.validate()
}
