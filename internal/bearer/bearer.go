// Package bearer shows a cluster's token to nodes: only to one that asks for it, and
// only where nobody on the way can hear it.
package bearer

import (
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// ErrClear: a node asks for the token where others could hear it.
var ErrClear = errors.New("the node wants the token and speaks plain HTTP, which everybody on the way can read")

// Do sends a request, and sends it again with the token when the answer is 401. In
// the clear the token goes to this machine alone, unless clear permits more; the
// error is ErrClear then. A body must be one that http.NewRequest can repeat.
func Do(client *http.Client, req *http.Request, token string, clear bool) (*http.Response, error) {
	resp, err := client.Do(req) //#nosec G704 -- the caller says which node to ask
	if err != nil || resp.StatusCode != http.StatusUnauthorized || token == "" {
		return resp, err
	}
	_ = resp.Body.Close() // an error that is known by its status
	if !clear && !private(req.URL) {
		return nil, ErrClear
	}
	again := req.Clone(req.Context())
	if req.GetBody != nil {
		if again.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	again.Header.Set("Authorization", "Bearer "+token)
	return client.Do(again) //#nosec G704 -- the same one
}

// private reports whether nobody but the one who is asked can read a request.
func private(u *url.URL) bool {
	if u.Scheme == "https" || strings.EqualFold(u.Hostname(), "localhost") {
		return true
	}
	ip, err := netip.ParseAddr(u.Hostname())
	return err == nil && ip.Unmap().IsLoopback()
}
