package repotest

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// exampleBreaks compiles every module of the last release's examples with the library of this tree. It leaves out their
// tests, which import internal packages of the library, so that no user can have copied them.
func exampleBreaks(t *testing.T, old, current *tree, api []breakage) (breaks []breakage) {
	t.Helper()
	// A package that does not compile prints its import path and the errors.
	const format = `{{.ImportPath}} {{with .Error}}{{.Err}}{{else}}{{range .DepsErrors}}{{.Err}}{{end}}{{end}}` + "\x1e"
	const gcflags = "-gcflags=-e -N -l -dwarf=false" // Report all errors, and do not optimize.
	compiled := 0
	for _, module := range exampleModules(t, old.dir) {
		dir := filepath.Join(old.dir, module)
		w := newWorkspace(t, dir, current.dir)
		requireVersionsOf(t, w, filepath.Join(current.dir, module))
		list := w.command(t, "go", "list", "-e", "-export", gcflags, "-f", format, filepath.Join(dir, "..."))
		for result := range strings.SplitSeq(output(t, list), "\x1e") {
			pkg, errs, failed := strings.Cut(strings.TrimSpace(result), " ")
			if pkg != "" {
				compiled++
			}
			if errs := unexplainedErrors(withSourceLines(t, string(w), errs), api); failed && len(errs) > 0 {
				reason := "this example does not compile:\n" + strings.Join(errs, "\n")
				breaks = append(breaks, broken(strings.TrimPrefix(pkg, modulePath+"/"), reason))
			}
		}
	}
	requireShown(t, compiled, "packages of examples")
	return breaks
}

// exampleModules returns the directories of the modules among the examples, relative to root.
func exampleModules(t *testing.T, root string) (modules []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root), "examples", func(name string, _ fs.DirEntry, err error) error {
		if path.Base(name) == "go.mod" {
			modules = append(modules, path.Dir(name))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return modules
}

// requireVersionsOf raises the dependencies of a workspace to those of a module, if that exists. Other steps of CI
// compile these versions anyway, and a second SQLite would take minutes.
func requireVersionsOf(t *testing.T, w workspace, module string) {
	t.Helper()
	ownModules := regexp.MustCompile(`(?m)^.*` + regexp.QuoteMeta(modulePath) + `.*$`)
	for name, header := range map[string]string{"go.mod": "module workspace\n", "go.sum": ""} {
		text, err := os.ReadFile(filepath.Join(module, name))
		if err == nil {
			text = append([]byte(header), ownModules.ReplaceAll(text, nil)...)
			err = os.WriteFile(filepath.Join(string(w), name), text, 0o600)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
	}
}

var errorPosition = regexp.MustCompile(`^(.+\.go):(\d+):\d+: `)

// withSourceLines returns each of the compiler's errors with its line of code. Paths are relative to dir.
func withSourceLines(t *testing.T, dir, messages string) (errs []string) {
	t.Helper()
	for message := range strings.SplitSeq(strings.ReplaceAll(messages, "\n\t", " "), "\n") {
		if match := errorPosition.FindStringSubmatch(message); match != nil {
			file := match[1]
			if !filepath.IsAbs(file) {
				file = filepath.Join(dir, file)
			}
			line, _ := strconv.Atoi(match[2]) // The pattern has only digits.
			message += "\n" + strings.Split(readText(t, file), "\n")[line-1]
		}
		if message != "" && !strings.HasPrefix(message, "# ") {
			errs = append(errs, message)
		}
	}
	return errs
}

// unexplainedErrors omits the errors that mention a break of the API, which needs an upgrade step of its own.
func unexplainedErrors(errs []string, api []breakage) []string {
	return slices.DeleteFunc(errs, func(message string) bool {
		return slices.ContainsFunc(api, func(b breakage) bool {
			name := b.names[0]
			if selector := path.Ext(name); selector != "" {
				name = selector[1:]
			} else {
				name = modulePath + "/" + name
			}
			return regexp.MustCompile(`\b` + regexp.QuoteMeta(name) + `\b`).MatchString(message)
		})
	})
}

func TestCompat_ExampleErrorsNeedABreakOfTheAPI(t *testing.T) {
	t.Parallel()
	api := []breakage{broken("clusterkit.ClusterKit.Route", "removed"), broken("cache", "the package is gone")}
	for message, explained := range map[string]bool{
		"ck.Route undefined":                             true,
		"not enough arguments\n\tck.Route(key)":          true,
		"no module provides " + modulePath + "/cache":    true,
		"ck.RouteKey undefined":                          false,
		"undefined: cache":                               false,
		"no module provides " + modulePath + "/cachelet": false,
	} {
		if got := len(unexplainedErrors([]string{message}, api)) == 0; got != explained {
			t.Errorf("%q: explained = %t, want %t", message, got, explained)
		}
	}
}
