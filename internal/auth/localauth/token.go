package localauth

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// TokenFile is the name of the token file in a node's DataDir.
const TokenFile = "operator-token"

const (
	// A token outside these limits is considered corrupt.
	minTokenBytes = 26
	maxTokenBytes = 512
)

// Authenticator holds a node's token and authenticates local clients. It is safe for concurrent use.
type Authenticator struct{ token, path string }

// Open loads the token from the directory dir, which must exist. It creates the token file if necessary.
func Open(dir string) (*Authenticator, error) {
	path, err := filepath.Abs(filepath.Join(dir, TokenFile))
	if err != nil {
		return nil, fmt.Errorf("localauth: DataDir %s: %w", dir, err)
	}
	if len(path) > maxPathBytes {
		return nil, fmt.Errorf("localauth: DataDir %.80s… has a path of %d bytes: use at most %d",
			dir, len(path), maxPathBytes)
	}
	token, err := readTokenFile(path, false)
	if errors.Is(err, fs.ErrNotExist) {
		err = createTokenFile(path)
		if err == nil {
			token, err = readTokenFile(path, false) // another process may have created the file first
		}
	}
	if err != nil {
		return nil, fmt.Errorf("localauth: %w", err)
	}
	return &Authenticator{token: token, path: path}, nil
}

// Token returns the secret token. A client may send it as a bearer token instead of running the handshake.
func (a *Authenticator) Token() string { return a.token }

// createTokenFile atomically writes a new random token to path, unless the file exists.
func createTokenFile(path string) error {
	f, err := os.CreateTemp(filepath.Dir(path), TokenFile+".new*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	err = fsutil.RestrictToOwner(f.Name())
	if err == nil {
		_, err = f.WriteString(rand.Text() + rand.Text() + "\n")
	}
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	// Unlike Rename, Link does not replace a token that another process has just created.
	err = os.Link(f.Name(), path)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fsutil.Rename(f.Name(), path) // the file system does not support hard links
	}
	return nil
}

// readTokenFile returns the token in a file. If requireOwned is set, the file must belong to the
// current OS user and must not be world-accessible.
func readTokenFile(path string, requireOwned bool) (string, error) {
	// O_NONBLOCK keeps the call from blocking if the path is not a regular file.
	//#nosec G304 -- callers fix the base name, and the handshake never sends the content
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file", path)
	}
	if requireOwned {
		private, err := fsutil.IsPrivate(f)
		if err != nil {
			return "", err
		}
		if !private {
			return "", fmt.Errorf("%s is not private to the current OS user, so it cannot be trusted: "+
				"run as the same user as the node", path)
		}
	}
	b, err := io.ReadAll(io.LimitReader(f, maxTokenBytes+1))
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(b))
	if len(token) < minTokenBytes || len(token) > maxTokenBytes {
		return "", fmt.Errorf("%s is damaged: delete it and restart the node", path)
	}
	return token, nil
}
