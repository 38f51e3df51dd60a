package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/util/interrupt"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// This file has the files, directories and standard streams that an operator gives to a command.

// open opens a file for reading, or returns standard input for "-". Ctrl-C ends the wait for a pipe.
func (e *env) open(path string) (_ io.Reader, closeFile func(), _ error) {
	if path == "-" {
		return e.stdin, func() {}, nil
	}
	if err := checkLocalInput(path); err != nil {
		return nil, nil, err
	}
	//#nosec G304 -- the operator chooses the file
	file, err := interrupt.Await(e.ctx, func() (*os.File, error) { return os.Open(path) })
	if err != nil {
		return nil, nil, err
	}
	closeFile = func() { _ = file.Close() }
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		return file, closeFile, nil
	}
	return interrupt.NewFile(e.ctx, file), closeFile, nil
}

// openBackup is open for a backup, which no terminal passes on unchanged.
func (e *env) openBackup(path string) (_ io.Reader, closeFile func(), _ error) {
	if path == "-" && e.interactive {
		return nil, nil, errors.New("standard input is a terminal: give a file, or pipe the backup in; " + withoutTTY)
	}
	return e.open(path)
}

// withoutTTY is the fix for a terminal that the operator may not be aware of.
const withoutTTY = `with kubectl exec, docker exec or ssh, omit -t`

// refuseTerminal returns an error if out is a terminal, which would change raw data, and mix it with the messages.
func refuseTerminal(out io.Writer) error {
	if isTerminal(out) {
		return errors.New("standard output is a terminal, which would damage the data: redirect it to a file; " +
			withoutTTY)
	}
	return nil
}

var (
	// remotePath matches a URL, the HOST:PATH of scp, rsync and rclone, and a Windows share.
	remotePath = regexp.MustCompile(`^([\w.@+\[\]-]+:|//|\\\\)`)
	// pathWithTime matches a name whose colon belongs to a time of day, as in archive-2027-01-04T14:00.
	pathWithTime = regexp.MustCompile(`^[\w.-]*[T_-]\d\d:\d\d(\D|$)`)
)

// checkLocal returns an error for a path that is meant for another host or for a shell. The system would take it for
// a name in the working directory.
func checkLocal(path string) error {
	if err := setting.Check(path); err != nil && !filepath.IsAbs(path) && !strings.HasPrefix(path, "./") {
		return fmt.Errorf("%s: %w; if that is the name, put ./ before it", path, err)
	}
	if !remotePath.MatchString(path) || pathWithTime.MatchString(path) || filepath.VolumeName(path) != "" {
		return nil
	}
	return fmt.Errorf("%q is a URL or is on another host: give a local file or directory, and copy that with a tool "+
		"such as rsync or aws s3 sync; if the name is local, put ./ before it", path)
}

// checkLocalInput is checkLocal for a path that a command only reads. One that exists is local, unless it is a URL.
func checkLocalInput(path string) error {
	if _, err := os.Stat(path); err == nil && !strings.Contains(path, "://") {
		return nil
	}
	return checkLocal(path)
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return path != "-" && err == nil && info.IsDir() && checkLocalInput(path) == nil
}

// openArchive is archive.Open with an error for a file.
func openArchive(dir string) (*archive.Index, error) {
	if err := checkLocalInput(dir); err != nil {
		return nil, err
	}
	if _, err := os.Stat(dir); (err == nil || dir == "-") && !isDirectory(dir) {
		return nil, fmt.Errorf(`%s is a single backup, which has only one moment: give the directory of `+
			`"clusterkit backup --follow"`, dir)
	}
	return archive.Open(dir)
}
