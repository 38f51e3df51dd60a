package local

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// File is the name of the file with a node's token in its DataDir.
const File = "operator-token"

const (
	// minToken and maxToken bound what is taken for a token.
	minToken = 26
	maxToken = 512
)

// Door is a node's side: it knows the token.
type Door struct{ token, path string }

// Open reads the token of a DataDir, and makes one if there is none. The folder must
// exist.
func Open(dir string) (*Door, error) {
	path, err := filepath.Abs(filepath.Join(dir, File))
	if err != nil {
		return nil, fmt.Errorf("local: DataDir %s: %w", dir, err)
	}
	if len(path) > maxPath {
		return nil, fmt.Errorf("local: DataDir %.80s… has a name of %d bytes: use at most %d", dir, len(path), maxPath)
	}
	token, err := read(path, false)
	if errors.Is(err, fs.ErrNotExist) {
		if err = create(path); err == nil {
			token, err = read(path, false) // another program may have been first
		}
	}
	if err != nil {
		return nil, fmt.Errorf("local: %w", err)
	}
	return &Door{token: token, path: path}, nil
}

// Token returns what whoever can read DataDir can show instead of a proof.
func (d *Door) Token() string { return d.token }

// create writes a new token, whole or not at all, unless there is one.
func create(path string) error {
	f, err := os.CreateTemp(filepath.Dir(path), File+".new*") // 0600
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	_, err = f.WriteString(rand.Text() + rand.Text() + "\n")
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	err = os.Link(f.Name(), path)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return os.Rename(f.Name(), path) // a file system without links
	}
	return nil
}

// read returns the token in a file. Whoever can write to a file of this account's knows
// nothing that it does not; ours has it be such a one.
func read(path string, ours bool) (string, error) {
	//#nosec G304 -- a file of this name alone, and what is in it is told to nobody
	f, err := os.OpenFile(path, os.O_RDONLY|noWait, 0)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	switch {
	case err != nil:
		return "", err
	case !info.Mode().IsRegular():
		return "", fmt.Errorf("%s is no file", path)
	case ours && (!owned(info) || info.Mode()&0o007 != 0):
		return "", fmt.Errorf("%s is not this account's alone, so that anybody may have made it: "+
			"run as the account that the node has", path)
	}
	b, err := io.ReadAll(io.LimitReader(f, maxToken+1))
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(b))
	if len(token) < minToken || len(token) > maxToken {
		return "", fmt.Errorf("%s is damaged: delete it, and start the node again", path)
	}
	return token, nil
}
