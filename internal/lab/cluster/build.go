package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
)

// Root returns the checkout from which this program was built. If that path is unknown, as with
// -trimpath, it returns the checkout that contains the working directory.
func Root() (string, error) {
	_, source, _, _ := runtime.Caller(0)
	workingDir, _ := os.Getwd() // on failure only the source path is searched
	for _, dir := range []string{source, workingDir} {
		for ; filepath.IsAbs(dir) && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
			if _, err := os.Stat(filepath.Join(dir, "internal", "lab", "cluster", "build.go")); err == nil {
				return dir, nil
			}
		}
	}
	return "", errors.New("the ClusterKit sources were not found: run this program inside a checkout")
}

var built = struct {
	sync.Mutex
	paths map[string]string
}{paths: make(map[string]string)}

// Build compiles the main package in a directory of the checkout, such as "examples/sync", into
// the checkout's bin/programs directory and returns the binary's path. It builds each program once
// per run. On Unix, several processes may build and run the same program concurrently.
func Build(ctx context.Context, dir string) (string, error) { return BuildWithTag(ctx, dir, "") }

// BuildWithTag is like Build, with one build tag. The binary's name ends with the tag, unless that is empty.
func BuildWithTag(ctx context.Context, dir, tag string) (string, error) {
	built.Lock()
	defer built.Unlock()
	name := dir
	if tag != "" {
		name += "-" + tag
	}
	if path, ok := built.paths[name]; ok {
		return path, nil
	}
	root, err := Root()
	if err != nil {
		return "", err
	}
	// The Makefile may overwrite the files in bin in place, so Build uses a subdirectory.
	path := filepath.Join(root, "bin", "programs", filepath.Base(name)+executableSuffix)
	if err := install(ctx, filepath.Join(root, dir), tag, path); err != nil {
		return "", fmt.Errorf("build %s: %w", dir, err)
	}
	built.paths[name] = path
	return path, nil
}

// install builds the program in the directory source and renames it to path. Another process may be about to
// run path, and go build can write its output in place, so the build happens in a private directory.
func install(ctx context.Context, source, tag, path string) error {
	bin := filepath.Dir(path)
	if err := os.MkdirAll(bin, 0o750); err != nil {
		return err
	}
	private, err := os.MkdirTemp(bin, ".build-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(private) }() // a leftover does no harm

	// With a link to the previous binary, go build can skip the linker. It removes an outdated link before it writes.
	output := filepath.Join(private, filepath.Base(path))
	_ = os.Link(path, output) // without the link, the build only takes longer
	if err := compile(ctx, source, output, tagFlags(tag)...); err != nil {
		return err
	}
	if isSameFile(output, path) {
		return nil
	}
	err = os.Rename(output, path)
	if err != nil && runtime.GOOS == "windows" {
		// Windows can rename a running program, but cannot replace it. The path is therefore missing for a moment.
		if os.Rename(path, filepath.Join(private, "replaced")) == nil {
			return os.Rename(output, path)
		}
	}
	return err
}

// tagFlags returns no flag for an empty tag, so that the tags of GOFLAGS apply.
func tagFlags(tag string) []string {
	if tag == "" {
		return nil
	}
	return []string{"-tags", tag}
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// compile runs go build in the directory source. It does not rewrite an up-to-date output.
func compile(ctx context.Context, source, output string, flags ...string) error {
	//#nosec G204 -- the caller chooses the package
	cmd := exec.CommandContext(ctx, "go", "build", "-C", source, "-buildvcs=false", "-o", output)
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if messages, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, messages)
	}
	return nil
}
