package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Overlay replaces some directories of a tree that Export has written with those of the checkout in root. A program of
// today's harness can then be built with the library of that commit.
func Overlay(tree, root string, dirs ...string) error {
	for _, dir := range dirs {
		target := filepath.Join(tree, dir)
		if err := errors.Join(os.RemoveAll(target), os.CopyFS(target, os.DirFS(filepath.Join(root, dir)))); err != nil {
			return err
		}
	}
	return nil
}

// BuildExported compiles the main package in a directory of a tree that Export has written, with the dependencies of
// that commit. It returns the path of the binary, which is in the tree's directory bin.
func BuildExported(ctx context.Context, tree, dir string) (string, error) {
	path := filepath.Join(tree, "bin", filepath.Base(dir)+executableSuffix)
	// -trimpath lets all trees share the build cache, and -mod=mod adds the modules that only an Overlay imports.
	if err := compile(ctx, filepath.Join(tree, dir), path, "-trimpath", "-mod=mod"); err != nil {
		return "", fmt.Errorf("build %s in %s: %w", dir, tree, err)
	}
	return path, nil
}
