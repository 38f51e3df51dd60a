// Package switches reads the environment variables that turn optimizations off. An operator who suspects raw TCP
// calls, for example, starts a node with CLUSTERKIT_RAW_TCP=off. No switch changes a guarantee or a format.
package switches

import (
	"cmp"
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
func (s Switch) On() bool { return s.value() == "on" }

func (s Switch) value() string { return cmp.Or(setting.Trim(os.Getenv(string(s))), "on") }

// Check returns an error that names every switch with an invalid value, or nil.
func Check() (err error) {
	for _, s := range []Switch{RawTCP, GroupCommit} {
		if value := s.value(); value != "on" && value != "off" {
			const format = `environment variable %s has the invalid value %q: set it to "on" or "off"`
			err = errors.Join(err, fmt.Errorf(format, s, value))
		}
	}
	return err
}
