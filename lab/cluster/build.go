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
			if _, err := os.Stat(filepath.Join(dir, "lab", "cluster", "build.go")); err == nil {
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
// the checkout's bin directory and returns the binary's path. It builds each program once per run.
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
	path := filepath.Join(root, "bin", filepath.Base(name)+executableSuffix)
	//#nosec G204 -- the caller chooses the package
	cmd := exec.CommandContext(ctx, "go", "build", "-C", filepath.Join(root, dir), "-buildvcs=false", "-o", path)
	if tag != "" {
		cmd.Args = append(cmd.Args, "-tags", tag)
	}
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", dir, err, output)
	}
	built.paths[name] = path
	return path, nil
}
