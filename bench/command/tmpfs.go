package command

import "strings"

// durabilityOnTmpfs corrects a cluster.System.Durability for nodes whose files are on tmpfs.
func durabilityOnTmpfs(durability string) string {
	const memory = "memory (tmpfs) of "
	if count, ok := strings.CutSuffix(durability, " disks"); ok {
		return memory + count + " nodes"
	}
	if durability == "1 disk" {
		return memory + "1 node"
	}
	return durability
}
