package policy

import (
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// CanSee reports whether a client may read any key of the table, and so may learn the table's name and type.
func CanSee(c *access.Client, table string) bool {
	return slices.ContainsFunc(c.Grants(), func(g access.Grant) bool { return g.CoversTable(table) })
}

// IsReadOnly reports whether a client may write no key.
func IsReadOnly(c *access.Client) bool {
	return !slices.ContainsFunc(c.Grants(), func(g access.Grant) bool { return g.Write })
}

// WritablePrefixes returns the prefixes of the keys of an application's table that a client may write.
func WritablePrefixes(c *access.Client, table string) []string {
	var prefixes []string
	for _, grant := range c.Grants() {
		if grant.Write && grant.CoversTable(table) {
			prefixes = append(prefixes, grant.Prefix)
		}
	}
	return prefixes
}

// canWriteTag reports whether a client may write at least one key with the hash tag.
func canWriteTag(c *access.Client, tag string) bool {
	return slices.ContainsFunc(c.Grants(), func(g access.Grant) bool { return g.Write && allowsTag(g.Prefix, tag) })
}

// allowsTag reports whether a key with the hash tag can start with the prefix. A key's tag is the text between
// its first "{" and the next "}".
func allowsTag(prefix, tag string) bool {
	beforeTag, _, hasBrace := strings.Cut(prefix, "{")
	throughTag := beforeTag + "{" + tag + "}"
	return !hasBrace || strings.HasPrefix(throughTag, prefix) || strings.HasPrefix(prefix, throughTag)
}
