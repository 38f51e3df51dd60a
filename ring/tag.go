package ring

import "strings"

// HashTag returns the part of a table key that selects its partition, and reports whether that is a hash tag.
// As in Redis Cluster, the tag is the text between the first "{" and the next "}", if that is not empty.
// Without a tag, the result is the whole key. HashTag does not allocate.
//
// Only the tables of package replica use hash tags. [Locator.Locate], ClusterKit.GetPartition and package client
// hash their whole argument, so pass them the result to find the partition of a table key.
func HashTag(key string) (hashed string, tagged bool) {
	_, afterBrace, _ := strings.Cut(key, "{")
	tag, _, closed := strings.Cut(afterBrace, "}")
	if !closed || tag == "" {
		return key, false
	}
	return tag, true
}
