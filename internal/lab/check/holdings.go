package check

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// Holdings checks locks and jobs across the processes of one machine. It is the path of a directory, with a file for
// each lock or job. A holder appends to that file while it works, so the lines of two holders that overlap alternate.
type Holdings string

// A Holding is a statement that a holder is at work under a fencing token.
type Holding struct {
	// Holder is a name without spaces.
	Holder string
	Token  uint64
}

// Record appends a holding of a lock or job.
func (h Holdings) Record(name string, holding Holding) error {
	//#nosec G304 -- the caller chooses the file
	file, err := os.OpenFile(filepath.Join(string(h), name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, holding.Holder, holding.Token)
	return errors.Join(err, file.Close())
}

// Verify returns the number of holdings of a lock or job. It is an error if the token has fallen, or if the holder has
// changed without a higher token.
func (h Holdings) Verify(name string) (count int, err error) {
	content, err := os.ReadFile(filepath.Join(string(h), name)) //#nosec G304 -- the caller chooses the file
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	var last Holding
	for line := range strings.Lines(string(content)) {
		if !strings.HasSuffix(line, "\n") {
			break // Its holder is still writing it.
		}
		var next Holding
		if _, err := fmt.Sscan(line, &next.Holder, &next.Token); err != nil {
			return 0, fmt.Errorf("%s has the line %q: %w", name, line, err)
		}
		if next != last && next.Token <= last.Token {
			return 0, fmt.Errorf("%s was held by %s with token %d after %s with token %d",
				name, next.Holder, next.Token, last.Holder, last.Token)
		}
		last = next
		count++
	}
	return count, nil
}
