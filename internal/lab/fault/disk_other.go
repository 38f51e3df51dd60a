//go:build !linux

package fault

import (
	"errors"
	"os"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var errNeedsLinux = errors.New("disk faults need Linux")

func unmountFileSystem(string) error { return errNeedsLinux }

func detachFileSystem(string) error { return errNeedsLinux }

func allocate(*os.File, int64, int64) error { return errNeedsLinux }

func requireOwnDisk(*cluster.Node) error { return errNeedsLinux }

func stopFileSystem(string) error { return errNeedsLinux }

func diskSpace(string) (free, total int64, err error) { return 0, 0, errNeedsLinux }
