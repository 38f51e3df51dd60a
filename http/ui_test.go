package http

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestDashboard_IsSelfContained(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	w := get(h, "/ui")
	if w.Code != http.StatusOK || w.Header().Get("Content-Security-Policy") != uiPolicy ||
		strings.Contains(uiPolicy, "unsafe") {
		t.Errorf("got %d %s, want 200 with a strict content security policy", w.Code, w.Header())
	}
	page := w.Body.String()
	names := regexp.MustCompile(`(?:href|src)="(ui/[^"]*)"`).FindAllStringSubmatch(page, -1)
	if len(names) != 2 {
		t.Errorf("got assets %v, want 2", names)
	}
	names = append(names, []string{"", "ui/common.js"}, []string{"", "ui/tables.js"}, []string{"", "ui/keys.js"})
	for _, name := range names {
		w := get(h, "/"+name[1])
		if w.Code != http.StatusOK || w.Header().Get("ETag") == "" {
			t.Errorf("%s: got %d %s, want 200 with an ETag", name[1], w.Code, w.Header())
		}
		again := get(h, "/"+name[1], "If-None-Match", w.Header().Get("ETag"))
		if again.Code != http.StatusNotModified {
			t.Errorf("%s with If-None-Match: got %d, want 304", name[1], again.Code)
		}
		page += w.Body.String()
	}
	if strings.Contains(page, "http://") || strings.Contains(page, "https://") {
		t.Error("the page refers to another site")
	}
	if strings.Contains(page, "style=") || strings.Contains(page, "innerHTML") ||
		regexp.MustCompile(`\son[a-z]+="`).MatchString(page) {
		t.Error("the page uses inline styles or handlers, which its policy forbids, or innerHTML, which risks XSS")
	}
}

// A generated client rejects a response whose value is not in the enum.
func TestOpenAPI_ListsEveryMoveReason(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../topology/move.go")
	if err != nil {
		t.Fatal(err)
	}
	var reasons []string
	for _, m := range regexp.MustCompile(`MoveReason = "(\w+)"`).FindAllSubmatch(source, -1) {
		reasons = append(reasons, string(m[1]))
	}
	want := " reason: {enum: [" + strings.Join(reasons, ", ") + "]}"
	if !strings.Contains(get(newTestHandler(newFakeNode()), "/openapi.yaml").Body.String(), want) {
		t.Errorf("openapi.yaml lacks %q", want)
	}
}

// A test in replica/internal/endpoints compares the paths with those of a node that has tables.
func TestOpenAPI_ReferencesResolve(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := New(Config{Names: allowedTestHosts, Node: f, Started: time.Now()})
	text := get(h, "/openapi.yaml").Body.String()
	for _, m := range regexp.MustCompile(`"#/components/([a-z]+)/(\w+)"`).FindAllStringSubmatch(text, -1) {
		if !regexp.MustCompile(`(?m)^    ` + m[2] + `:`).MatchString(text) {
			t.Errorf("reference %s does not resolve", m[0])
		}
	}
}

func TestDashboard_TrailingSlashRedirects(t *testing.T) {
	t.Parallel()
	h := New(Config{Names: allowedTestHosts, Node: newFakeNode(), Access: Access{ProtectReads: true}})
	if w := get(h, "/ui/"); w.Code != http.StatusFound || w.Header().Get("Location") != "../ui" {
		t.Errorf("got %d with Location %q, want a redirect to ../ui", w.Code, w.Header().Get("Location"))
	}
}
