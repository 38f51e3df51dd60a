package disk

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

func TestStorageError_FullDiskNeverAdvisesWipe(t *testing.T) {
	unwrapped := fmt.Errorf("file resize error: %s", syscall.ENOSPC.Error())
	for _, cause := range []error{syscall.ENOSPC, syscall.EDQUOT, unwrapped} {
		for _, err := range []error{new(Log).wrapFailure("write", cause), openError(LogFile, cause)} {
			if text := err.Error(); strings.Contains(text, "aside") || !strings.Contains(text, freeSpaceAdvice) {
				t.Errorf("got %q, want the advice to free space", text)
			}
		}
	}
}

func TestStorageError_NewerLogNeverAdvisesWipe(t *testing.T) {
	err := withAdvice(version.Only(logFormat).Check("the log has format version", logFormat+1))
	if !errors.Is(err, topology.ErrIncompatibleVersion) || strings.Contains(err.Error(), "aside") {
		t.Errorf("got %q, want ErrIncompatibleVersion without the advice to move it aside", err)
	}
}

func TestStorageError_FaultOfTheHostNeverAdvisesWipe(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENOMEM, syscall.EROFS, syscall.EACCES} {
		cause := fmt.Errorf("mmap error: %s", errno.Error())
		for _, err := range []error{new(Log).wrapFailure("write", cause), openError(LogFile, cause)} {
			if text := err.Error(); strings.Contains(text, "aside") || !strings.Contains(text, "keep the DataDir") {
				t.Errorf("got %q, want the advice to keep the DataDir", text)
			}
		}
	}
	if err := openError(LogFile, errors.New("page 7 is referenced twice")); !strings.Contains(err.Error(), "aside") {
		t.Errorf("got %q for a damaged file, want the advice to move it aside", err)
	}
}
