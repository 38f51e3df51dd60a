package netutil

import "regexp"

var changedETag = regexp.MustCompile(`^(?:W/)?"([^"]*?)(?:-(?:gzip|br|zstd|deflate))?"$`)

// OriginalETag returns an entity tag as it was before a proxy compressed the response. nginx and HAProxy turn "7" into
// W/"7", and Apache and Caddy into "7-gzip". Our tags name a version of the data, which compression does not change.
// Any other text is returned as it is.
func OriginalETag(tag string) string { return changedETag.ReplaceAllString(tag, `"$1"`) }
