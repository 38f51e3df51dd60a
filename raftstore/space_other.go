//go:build !linux

package raftstore

import "errors"

func allocate(string, int64) error { return errors.ErrUnsupported }

func exchange(_, _ string) error { return errors.ErrUnsupported }
