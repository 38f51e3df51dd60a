package repotest

// This file checks the links and the Go snippets of every Markdown file in the repository.

import (
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	fencedBlock = regexp.MustCompile("(?s)```.*?```")
	codeSpan    = regexp.MustCompile("`[^`\n]*`")
	inlineLink  = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	punctuation = regexp.MustCompile(`[^\pL\d_ -]`)
	importLine  = regexp.MustCompile(`(?m)^import .*"$`)
	importBlock = regexp.MustCompile(`(?ms)^import \(.*?\)$`)
	// A code block is fenced or indented.
	codeBlockStart = regexp.MustCompile("\n\n(```|    )")
	excerptHeader  = regexp.MustCompile(`^// From (\S+\.go):\n\n`)
	indentation    = regexp.MustCompile(`(?m)^\t+`)
	// A snippet may end before it uses a name.
	unusedName = regexp.MustCompile(`(declared|imported|imported as \w+) and not used`)
)

// manualIndex has the table of the manual's pages.
const manualIndex = "README.md"

// markdownPages returns the paths of all Markdown files, with forward slashes.
func markdownPages(t *testing.T) []string {
	t.Helper()
	return filesOfRepository(t, ".md")
}

// manualPages returns the paths of the manual's pages.
func manualPages(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(markdownPages(t), func(page string) bool { return !strings.HasPrefix(page, "docs/") })
}

// filesOfRepository returns the paths of the files that have one of the extensions, with forward slashes.
func filesOfRepository(t *testing.T, extensions ...string) []string {
	t.Helper()
	var files []string
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name == ".git" && entry.IsDir() || name == "bin" {
			return fs.SkipDir
		}
		if !entry.IsDir() && slices.Contains(extensions, path.Ext(name)) {
			files = append(files, name)
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d files with the extensions %q, error: %v", len(files), extensions, err)
	}
	return files
}

// A link points to a file or directory of the repository, and optionally to a heading in it.
type link struct {
	target string // relative to the root of the repository
	anchor string
}

// localLinks returns the links of a page that stay inside the repository.
func localLinks(t *testing.T, page string) []link {
	t.Helper()
	prose := fencedBlock.ReplaceAllString(readText(t, page), "")
	prose = codeSpan.ReplaceAllString(prose, "")
	var links []link
	for _, match := range inlineLink.FindAllStringSubmatch(prose, -1) {
		if strings.Contains(match[1], "://") {
			continue
		}
		file, anchor, _ := strings.Cut(match[1], "#")
		target := page
		if file != "" {
			target = path.Join(path.Dir(page), file)
		}
		// GitHub shows the README of a directory.
		if _, err := os.Stat(path.Join(target, "README.md")); err == nil {
			target = path.Join(target, "README.md")
		}
		links = append(links, link{target: target, anchor: anchor})
	}
	return links
}

// anchors returns the anchors that GitHub gives to the headings of a page.
func anchors(t *testing.T, page string) []string {
	t.Helper()
	prose := fencedBlock.ReplaceAllString(readText(t, page), "")
	var names []string
	for _, match := range heading.FindAllStringSubmatch(prose, -1) {
		words := punctuation.ReplaceAllString(strings.ToLower(match[1]), "")
		names = append(names, strings.ReplaceAll(words, " ", "-"))
	}
	return names
}

func TestDocs_LinksResolve(t *testing.T) {
	t.Parallel()
	for _, page := range markdownPages(t) {
		for _, link := range localLinks(t, page) {
			if _, err := os.Stat(link.target); err != nil {
				t.Errorf("%s: broken link: %v", page, err)
			} else if link.anchor != "" && !slices.Contains(anchors(t, link.target), link.anchor) {
				t.Errorf("%s: broken link: %s has no heading %q", page, link.target, link.anchor)
			}
		}
	}
}

func TestDocs_RunbooksOfAlertsResolve(t *testing.T) {
	t.Parallel()
	const repository = "https://github.com/skshohagmiah/clusterkit/blob/main/"
	rules := readText(t, "deploy/monitoring/alerts.yml")
	runbooks := regexp.MustCompile(`runbook_url: (\S+)`).FindAllStringSubmatch(rules, -1)
	if len(runbooks) == 0 {
		t.Fatal("no alert has a runbook_url")
	}
	for _, runbook := range runbooks {
		page, anchor, _ := strings.Cut(strings.TrimPrefix(runbook[1], repository), "#")
		wanted := []string{anchor}
		if anchor == "{{$labels.kind}}" {
			wanted = alertingProblems(t)
		}
		headings := anchors(t, page) // fails if the page is missing
		for _, anchor := range wanted {
			if !slices.Contains(headings, anchor) {
				t.Errorf("broken runbook_url: %s has no heading %q", page, anchor)
			}
		}
	}
}

// alertingProblems returns the kinds of problems that GET /metrics can report.
func alertingProblems(t *testing.T) (kinds []string) {
	t.Helper()
	onlyInStatus := []string{"uneven_load", "slow", "storage_full", "not_reporting"}
	declaration := regexp.MustCompile(`ProblemKind = "(\w+)"`)
	for _, match := range declaration.FindAllStringSubmatch(readText(t, "topology/health.go"), -1) {
		if !slices.Contains(onlyInStatus, match[1]) {
			kinds = append(kinds, match[1])
		}
	}
	if len(kinds) == 0 {
		t.Fatal("topology/health.go declares no kinds of problems")
	}
	return kinds
}

func TestDocs_IndexReachesEveryPage(t *testing.T) {
	t.Parallel()
	reached := []string{manualIndex}
	for i := 0; i < len(reached); i++ {
		for _, link := range localLinks(t, reached[i]) {
			if path.Ext(link.target) == ".md" && !slices.Contains(reached, link.target) {
				reached = append(reached, link.target)
			}
		}
	}
	for _, page := range markdownPages(t) {
		if !slices.Contains(reached, page) {
			t.Errorf("no chain of links leads from %s to %s; add a link", manualIndex, page)
		}
	}
}

// A page starts with the usual case, and shows its code or command.
func TestDocs_PagesStartWithCode(t *testing.T) {
	t.Parallel()
	const openingLines = 20 // about one screen
	for _, page := range manualPages(t) {
		text := readText(t, page)
		start := codeBlockStart.FindStringIndex(text)
		if start == nil || strings.Count(text[:start[1]], "\n") >= openingLines {
			t.Errorf("%s has no code block in its first %d lines; start with the usual case", page, openingLines)
		}
	}
}

// Before you raise the limit, let the product do or say it, or find the fact's home in CONTRIBUTING.md.
func TestDocs_ManualStaysWithinItsBudget(t *testing.T) {
	t.Parallel()
	const budget = 20_000
	words := 0
	for _, page := range manualPages(t) {
		words += len(strings.Fields(readText(t, page))) // as "wc -w" counts them, with code and tables
	}
	t.Logf("the manual has %d words, and a budget of %d", words, budget)
	if words > budget {
		t.Errorf("the manual exceeds its budget by %d words: leave something out", words-budget)
	}
}

// Comments, errors and manifests send their readers to the manual too.
func TestDocs_PointersFromOtherFilesResolve(t *testing.T) {
	t.Parallel()
	pointer := regexp.MustCompile(`\b(docs/[a-z-]+\.md)(?:#([\w-]+))?`)
	pages := manualPages(t)
	found := 0
	for _, file := range filesOfRepository(t, ".go", ".sh", ".yml", ".yaml", ".mod", ".html", ".js") {
		for _, match := range pointer.FindAllStringSubmatch(readText(t, file), -1) {
			found++
			page, anchor := match[1], match[2]
			if !slices.Contains(pages, page) || anchor != "" && !slices.Contains(anchors(t, page), anchor) {
				t.Errorf("%s points to %s, which does not exist", file, match[0])
			}
		}
	}
	if found == 0 {
		t.Fatal("no file points to the manual")
	}
}

// TestDocs_SnippetsCompile type-checks every Go block against the packages of this checkout. A block is a whole file,
// declarations, or statements that may use ctx and err. The file testdata/snippets/docs-NAME.go has the imports and
// the other names that the blocks of docs/NAME.md use without introducing them. A whole file that imports
// package testing is checked together with the block before it, which is the program that it tests.
//
// A block that starts with "// From FILE:" is instead compared with that file, which the tests of its package compile.
func TestDocs_SnippetsCompile(t *testing.T) {
	t.Parallel()
	checkers := make(map[string]*snippetChecker) // by module, so that each package is loaded once
	for _, page := range markdownPages(t) {
		text := readText(t, page)
		blocks := goBlock.FindAllStringSubmatchIndex(text, -1)
		if len(blocks) == 0 {
			continue
		}
		t.Run(page, func(t *testing.T) {
			module := moduleOf(page)
			if checkers[module] == nil {
				checkers[module] = &snippetChecker{module: module, fset: token.NewFileSet()}
			}
			checker := checkers[module]
			preamble := readPreamble(t, page)
			var previous string
			for _, block := range blocks {
				code := text[block[2]:block[3]]
				line := strings.Count(text[:block[2]], "\n") + 1
				if match := excerptHeader.FindStringSubmatch(code); match != nil {
					if missing := missingParagraph(readText(t, match[1]), code[len(match[0]):]); missing != "" {
						t.Errorf("%s:%d: %s lacks this code; make the same change in both:\n%s",
							page, line, match[1], missing)
					}
					continue
				}
				source := completeSnippet(preamble, code, fmt.Sprintf("%s:%d", page, line))
				sources := []string{source}
				if previous != "" && strings.HasPrefix(code, "package ") && strings.Contains(code, `"testing"`) {
					sources = append(sources, previous)
				}
				if err := checker.check(t, sources...); err != nil {
					t.Error(err)
				}
				previous = source
			}
		})
	}
}

// missingParagraph returns the first paragraph of an excerpt that is not in source, or "". It ignores indentation.
func missingParagraph(source, excerpt string) string {
	asLines := func(code string) string {
		return "\n" + indentation.ReplaceAllString(strings.TrimSpace(code), "") + "\n"
	}
	for paragraph := range strings.SplitSeq(excerpt, "\n\n") {
		if !strings.Contains(asLines(source), asLines(paragraph)) {
			return paragraph
		}
	}
	return ""
}

func TestDocs_ExcerptCheckFindsDifferences(t *testing.T) {
	t.Parallel()
	const source = "func f() {\n\ta()\n\tb()\n\tc()\n}\n"
	for excerpt, want := range map[string]string{
		"a()\nb()\n":   "",
		"a()\n\nc()\n": "",
		"a()\nc()\n":   "a()\nc()\n",
		"a()\n\nf()\n": "f()\n",
	} {
		if got := missingParagraph(source, excerpt); got != want {
			t.Errorf("missingParagraph(%q) = %q, want %q", excerpt, got, want)
		}
	}
}

func TestDocs_SnippetCheckFindsErrors(t *testing.T) {
	t.Parallel()
	checker := &snippetChecker{module: ".", fset: token.NewFileSet()}
	for code, want := range map[string]string{
		"ctx.Missing()\n":           "page.md:7: ctx.Missing undefined",
		"n := 1\nn := 2\n":          "page.md:8: no new variables",
		"var count int = \"one\"\n": "page.md:7: cannot use",
		"if {\n":                    "page.md:7: missing condition",
	} {
		err := checker.check(t, completeSnippet(emptyPreamble, code, "page.md:7"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("check(%q) = %v, want an error with %q", code, err, want)
		}
	}
}

const emptyPreamble = "package snippets\n"

// readPreamble returns the Go source that precedes each snippet of a page.
func readPreamble(t *testing.T, page string) string {
	t.Helper()
	name := strings.ReplaceAll(strings.TrimSuffix(page, ".md"), "/", "-") + ".go"
	file := filepath.Join("internal", "repotest", "testdata", "snippets", name)
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		return emptyPreamble
	}
	return readText(t, file)
}

// moduleOf returns the directory of the innermost module that contains a page.
func moduleOf(page string) string {
	dir := path.Dir(page)
	for ; dir != "."; dir = path.Dir(dir) {
		if _, err := os.Stat(path.Join(dir, "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// completeSnippet turns a block of code into a Go file. Errors in the code refer to position, which is "FILE:LINE".
func completeSnippet(preamble, code, position string) string {
	directive := "//line " + position + "\n"
	if _, err := parser.ParseFile(token.NewFileSet(), "", code, parser.PackageClauseOnly); err == nil {
		return directive + code
	}

	imports := importLine.FindAllString(code, -1)
	imports = append(imports, importBlock.FindAllString(code, -1)...)
	for _, declaration := range imports {
		code = strings.Replace(code, declaration, strings.Repeat("\n", strings.Count(declaration, "\n")), 1)
	}
	imports = append(imports, `import stdcontext "context"`) // The page may import the package too.
	header := strings.Replace(preamble, emptyPreamble, emptyPreamble+strings.Join(imports, "\n")+"\n", 1)

	if _, err := parser.ParseFile(token.NewFileSet(), "", emptyPreamble+code, 0); err == nil {
		return header + directive + code
	}
	return header + "func _(ctx stdcontext.Context) (err error) {\n" + directive + code + "return err\n}\n"
}

// A snippetChecker type-checks Go files whose imports resolve in one module.
type snippetChecker struct {
	module   string // the directory of the module
	fset     *token.FileSet
	importer types.Importer // created by the first check; it caches the packages
}

// check returns the syntax and type errors of the files of a package, except for unused variables and imports.
func (c *snippetChecker) check(t *testing.T, sources ...string) error {
	t.Helper()
	var files []*ast.File
	for _, source := range sources {
		file, err := parser.ParseFile(c.fset, "preamble.go", source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		files = append(files, file)
	}
	if c.importer == nil {
		c.importer = importer.ForCompiler(c.fset, "gc", c.openExportData)
	}
	var errs []error
	config := types.Config{
		Importer: c.importer,
		Error: func(err error) {
			if !unusedName.MatchString(err.Error()) {
				errs = append(errs, err)
			}
		},
	}
	_, _ = config.Check("snippet", c.fset, files, nil) // config.Error has seen every error
	return errors.Join(errs...)
}

// openExportData compiles a package, and opens the compiler's description of its API.
func (c *snippetChecker) openExportData(pkg string) (io.ReadCloser, error) {
	var stderr strings.Builder
	cmd := exec.Command("go", "list", "-C", c.module, "-export", "-f", "{{.Export}}", pkg)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // shares the build cache of make test
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w: %s", err, &stderr)
	}
	return os.Open(strings.TrimSpace(string(out)))
}
