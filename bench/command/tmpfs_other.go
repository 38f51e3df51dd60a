//go:build !linux

package command

func isOnTmpfs(string) bool { return false }
