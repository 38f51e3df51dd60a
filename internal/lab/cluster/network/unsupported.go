//go:build !linux

package network

import (
	"errors"
	"net/netip"
	"os"
)

var errUnsupported = errors.New("network: network namespaces need Linux")

// Supported returns the reason why this machine cannot create hosts.
func Supported() error { return errUnsupported }

// Isolate returns the error of Supported.
func Isolate() (inside bool, code int, err error) { return false, 1, errUnsupported }

func runInNamespace(*os.File, func() error) error { return errUnsupported }

func newNamespace() (*os.File, error) { return nil, errUnsupported }

func createTUN(netip.Addr) (*os.File, error) { return nil, errUnsupported }

func configureDevices(netip.Addr) error { return errUnsupported }
