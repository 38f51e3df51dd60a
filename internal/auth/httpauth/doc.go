// Package httpauth protects both ends of the HTTP API.
//
// On the client, it sends the cluster's bearer token only to a node that requires it, and by default
// only over TLS or loopback.
//
// On the server, a [Guard] stops a malicious web page from reaching a node through a visitor's browser.
// It checks the Host header to prevent DNS rebinding, and the origin to prevent cross-site request
// forgery. A Guard does not authenticate or authorize: a request that passes it gains no permissions.
package httpauth
