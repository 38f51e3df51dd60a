//go:build unix && !linux

package storage

func disableHugePages([]byte) {}
