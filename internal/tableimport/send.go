package tableimport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// requestTimeout is longer than the node's own timeout, so that the node's error arrives first.
const requestTimeout = 35 * time.Second

// Connect returns a Send for the table with an escaped path, such as "tables/carts". It fails unless the table exists,
// and the client's node can import. The Send repeats a failed request, on other nodes if the client can find them.
func Connect(ctx context.Context, client *adminclient.Batch, tablePath string, overwrite bool) (Send, error) {
	if _, err := client.PinCluster(ctx); err != nil {
		return nil, err
	}
	client.HeaderTimeout = requestTimeout
	s := &sender{client: client, tablePath: tablePath, overwrite: overwrite, chosenHost: client.Addr.Base.Host}
	if _, err := s.send(ctx, nil); err != nil {
		return nil, err
	}
	return s.send, nil
}

// sender is the state of a Send.
type sender struct {
	client    *adminclient.Batch
	tablePath string
	overwrite bool
	// chosenHost is the node that the user has named, and probedHost the last one that has passed probe.
	chosenHost, probedHost string
}

func (s *sender) send(ctx context.Context, lines []byte) (result tableapi.ImportResult, _ error) {
	err := s.client.Retry(ctx, func(ctx context.Context) (err error) {
		result, err = s.attempt(ctx, lines)
		if s.mayWorkElsewhere(err) {
			return errors.New(err.Error()) // Retry would take the error itself as final.
		}
		return err
	})
	return result, err
}

// mayWorkElsewhere reports whether another attempt should follow an error at which Retry would give up. That includes
// a node that cannot import, if the client has turned to it after a failure.
func (s *sender) mayWorkElsewhere(err error) bool {
	hasCode := func(codes ...string) bool {
		return slices.ContainsFunc(codes, func(code string) bool { return adminclient.HasCode(err, code) })
	}
	cannotImport := hasCode("no_tables", "needs_type") || errors.Is(err, version.ErrIncompatible)
	return hasCode("unavailable", "unknown_outcome") || (cannotImport && s.client.Addr.Base.Host != s.chosenHost)
}

func (s *sender) attempt(ctx context.Context, lines []byte) (result tableapi.ImportResult, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	u := s.client.Addr.Base.JoinPath(s.tablePath, "import") //#nosec G125 -- the name is escaped
	if err := s.probe(ctx, u); err != nil {
		return result, err
	}
	if s.overwrite {
		u.RawQuery = "overwrite=true"
	}
	header := http.Header{"Content-Type": {"application/jsonl"}}
	resp, err := s.client.Send(ctx, http.MethodPost, u, bytes.NewReader(lines), header)
	if err != nil {
		return result, err
	}
	if resp.Header.Get("Value-Type") == "" { // Behind a load balancer, probe may have reached another node.
		_ = resp.Body.Close() // The body is of no use.
		return result, oldNodeError(u)
	}
	err = adminclient.DecodeResponse(resp, &result)
	return result, err
}

// probe asks whether a node has the endpoint, without sending data. A node of release 0.1.0 passes an unknown path to
// the handler of its application, which might store the body, and report success.
func (s *sender) probe(ctx context.Context, u *url.URL) error {
	if s.probedHost == u.Host {
		return nil
	}
	resp, err := s.client.Send(ctx, http.MethodGet, u, nil, nil)
	if err == nil {
		_ = resp.Body.Close() // The body is of no use.
	}
	_, isUnreachable := errors.AsType[*adminclient.UnreachableError](err)
	switch {
	case adminclient.HasCode(err, "method_not_allowed"):
		s.probedHost = u.Host
		return nil
	case isUnreachable, adminclient.IsResponse(err) && !adminclient.HasCode(err, "not_found"):
		return err
	}
	return oldNodeError(u)
}

func oldNodeError(u *url.URL) error {
	return fmt.Errorf("%w: the node at %s cannot import, which needs ClusterKit 0.2.0 or later: "+
		"upgrade it, or set --addr to a node that is upgraded", version.ErrIncompatible, u.Host)
}
