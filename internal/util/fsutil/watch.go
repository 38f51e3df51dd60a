package fsutil

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// watchInterval is the pause between two checks of WatchFiles. A check costs one system call for each file.
const watchInterval = time.Second

// WatchFiles returns an error within a second after a file in a node's dir has been deleted or moved. It returns nil
// when ctx is done.
//
// Suppose that a cleaner of temporary files deletes the directory. On Unix, the node can still write and sync the
// files that it has open, so it would acknowledge writes that end with its process.
//
// The files in held stay open, so it is also an error if another file takes their name. The node may replace those in
// rewritten. A file counts once it has existed.
func WatchFiles(ctx context.Context, dir string, held []string, rewritten ...string) error {
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute // The program may change its working directory.
	}
	seen := make(map[string]fs.FileInfo)
	for ok := true; ok; ok = wakeup.Sleep(ctx, watchInterval) {
		for _, name := range slices.Concat(held, rewritten) {
			path := filepath.Join(dir, name)
			info, err := os.Stat(path) // Other errors may pass, and prove no loss.
			before := seen[name]
			isReplaced := err == nil && slices.Contains(held, name) && before != nil && !os.SameFile(before, info)
			if isReplaced || (before != nil && errors.Is(err, fs.ErrNotExist)) {
				return fmt.Errorf("%s was deleted or replaced while the node ran, so its writes would be lost: "+
					"keep cleaners and deployments away from DataDir, and start the node again; "+
					"if no other node has the data, restore a backup", path)
			}
			if err == nil {
				seen[name] = info
			}
		}
	}
	return nil
}
