package http

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
)

//go:embed ui/index.html
var uiPage []byte

// uiAssets holds the dashboard's scripts and its stylesheet.
//
//go:embed ui/*.js ui/*.css
var uiAssets embed.FS

//go:embed openapi.yaml
var openAPIText []byte

// uiPolicy is the dashboard's content security policy. It allows only this node's scripts, stylesheet
// and API, and inline images.
const uiPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// assetEndpoint serves an embedded file with an ETag. Browsers must revalidate on every use, so that
// they never mix files from before and after an upgrade.
func assetEndpoint(contentType string, body []byte) ServeFunc {
	digest := sha256.Sum256(body)
	tag := fmt.Sprintf(`"%x"`, digest[:8])
	return func(w http.ResponseWriter, r *http.Request) error {
		if !checkNotModified(w, r, tag) {
			WriteBody(w, http.StatusOK, contentType, body)
		}
		return nil
	}
}

// uiRoutes returns the routes below /ui/.
func uiRoutes() []Endpoint {
	contentTypes := map[string]string{".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8"}
	routes := []Endpoint{Get("/ui/{$}", PermNone, redirectToDashboard, AnyQuery...)}
	files, _ := uiAssets.ReadDir("ui") // Reading embedded files cannot fail.
	for _, file := range files {
		name := "ui/" + file.Name()
		body, _ := uiAssets.ReadFile(name)
		routes = append(routes, Get("/"+name, PermNone, assetEndpoint(contentTypes[path.Ext(name)], body), AnyQuery...))
	}
	return routes
}

// dashboardEndpoint serves the dashboard's HTML page.
func dashboardEndpoint() ServeFunc {
	page := assetEndpoint("text/html; charset=utf-8", uiPage)
	return func(w http.ResponseWriter, r *http.Request) error {
		w.Header().Set("Content-Security-Policy", uiPolicy)
		return page(w, r)
	}
}

// redirectToDashboard serves /ui/. The page cannot be served there, because its URLs are relative to /ui.
func redirectToDashboard(w http.ResponseWriter, _ *http.Request) error {
	w.Header().Set("Location", "../ui") // relative, so that it works under http.StripPrefix
	w.WriteHeader(http.StatusFound)
	return nil
}
