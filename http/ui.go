package http

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"net/http"
)

//go:embed ui/index.html
var uiPage []byte

//go:embed ui/app.js
var uiScript []byte

//go:embed ui/app.css
var uiStyle []byte

//go:embed openapi.yaml
var openAPIText []byte

// uiPolicy lets the dashboard load its own script and style, and talk to this
// API; nothing else, from nowhere else.
const uiPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// asset serves a file that is a part of the program; a browser that has it is told so. It is
// asked for again every time, so that an upgraded node never serves half of two pages.
func asset(contentType string, body []byte) endpoint {
	tag := fmt.Sprintf(`"%x"`, sha256.Sum256(body))[:17] + `"`
	return func(w http.ResponseWriter, r *http.Request) error {
		if !unmodified(w, r, tag) {
			send(w, http.StatusOK, contentType, body)
		}
		return nil
	}
}

// ui serves the dashboard: one page without anything from elsewhere.
func ui() endpoint {
	page := asset("text/html; charset=utf-8", uiPage)
	return func(w http.ResponseWriter, r *http.Request) error {
		w.Header().Set("Content-Security-Policy", uiPolicy)
		return page(w, r)
	}
}
