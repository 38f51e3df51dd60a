package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

const (
	// formatFile holds a version as a decimal number on one line. Opening the log or pebble modifies their files, so
	// a node must learn the version from another file first.
	formatFile = "format"
	// dirFormat is the version of everything in Dir: the log and its batches, pebble's files, the keys and the values.
	// A release must raise the number in formatFile before it writes a newer format of any of them.
	dirFormat = 5
)

// checkFormat returns version.ErrIncompatible if the tables in dir have a format that this release cannot read.
// A directory without formatFile is new, or has lost the file. The node has checked the format of its identity before.
func checkFormat(dir string) error {
	path := filepath.Join(dir, formatFile)
	content, err := os.ReadFile(path) //#nosec G304 -- the operator chooses DataDir
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	found, err := strconv.Atoi(strings.TrimSpace(string(content)))
	if err != nil || found < 1 {
		return &kv.DamageError{File: path, Err: fmt.Errorf("it holds %.20q and not a version", content)}
	}
	return version.Only(dirFormat).Check("the tables in "+dir+" have format version", found)
}

// checkLayout refuses a directory that has files, but no part of a store. That is an unknown format, and not damage.
func checkLayout(dir string) error {
	for _, name := range []string{formatFile, "wal", "data", "seal"} {
		if mayExist(filepath.Join(dir, name)) {
			return nil
		}
	}
	if found, err := hasFiles(dir); !found {
		return err
	}
	return fmt.Errorf("%s has an unknown layout: use the release that wrote it, "+
		"or move it away to rebuild the tables from the other replicas", dir)
}

// writeFormat creates formatFile atomically and durably, unless it exists.
func writeFormat(dir string) error {
	path := filepath.Join(dir, formatFile)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fsutil.WriteDurably(path, fmt.Appendln(nil, dirFormat))
}
