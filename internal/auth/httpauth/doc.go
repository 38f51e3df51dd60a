// Package httpauth protects the server of the HTTP API, and names the headers with which it asks a client for the
// bearer token. Package clientauth has the client's side.
//
// A [Guard] stops a malicious web page from reaching a node through a visitor's browser.
// Suppose that an operator opens evil.example, whose script posts to localhost:8080 (cross-site request
// forgery). The browser marks the request as coming from another origin, so the Guard rejects it. If
// the attacker instead points the name evil.example at 127.0.0.1 (DNS rebinding), the origin matches,
// but the Guard does not know the name in the Host header. A Guard does not authenticate or authorize:
// a request that passes it gains no permissions.
package httpauth
