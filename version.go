package clusterkit

import "github.com/skshohagmiah/clusterkit/internal/version"

// Version is the release of this library as a semantic version without the leading "v", such as "0.1.0".
// A commit between two releases has the version of one of them.
const Version = version.Release
