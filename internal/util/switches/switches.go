// Package switches reads the environment variables that turn optimizations off. An operator who suspects raw TCP
// calls, for example, starts a node with CLUSTERKIT_RAW_TCP=off. No switch changes a guarantee or a format.
package switches

import (
	"errors"
	"fmt"
	"os"

	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// Switch is the name of an environment variable that turns an optimization off. Its value is "on"
// or "off". An unset or empty variable means "on".
type Switch string

const (
	// RawTCP controls whether TCP connections use raw system calls.
	RawTCP Switch = "CLUSTERKIT_RAW_TCP"
	// GroupCommit controls whether a busy node may commit the writes of its tables in rounds.
	GroupCommit Switch = "CLUSTERKIT_GROUP_COMMIT"
)

// On reports whether the optimization is allowed. It reads the environment on every call, and
// returns false for an invalid value. It is safe for concurrent use.
func (s Switch) On() bool {
	on, _ := s.read() // Check reports the error
	return on
}

func (s Switch) read() (on bool, err error) {
	switch value := setting.Trim(os.Getenv(string(s))); value {
	case "", "on":
		return true, nil
	case "off":
		return false, nil
	default:
		return false, fmt.Errorf(`environment variable %s has the invalid value %q: set it to "on" or "off"`, s, value)
	}
}

// Check returns an error that names every switch with an invalid value, or nil.
func Check() error {
	var errs []error
	for _, s := range []Switch{RawTCP, GroupCommit} {
		_, err := s.read()
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
