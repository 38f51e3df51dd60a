// Package version names this release, and the cluster versions that it supports.
//
// A cluster version is a number that stands for a set of stored and transmitted formats. It changes only when a format
// changes, so many releases can share one. For example, a release that supports 13 to 14 can join a cluster of version
// 13, and writes the formats of 13 until an operator raises the version. A release that supports only 13 is refused
// after that. The package is pure.
package version

import "fmt"

// Release is the semantic version of this source tree, without the leading "v".
const Release = "0.2.0"

// FirstCluster is the cluster version of release 0.1.0. Only unreleased builds had versions 1 to 12.
const FirstCluster = 13

// Cluster returns the cluster versions that this release supports. .github/CONTRIBUTING.md says when they change.
func Cluster() Range { return Range{Min: FirstCluster, Max: maxCluster} }

// A Range is a closed interval of versions. Versions start at 1, so the zero Range contains no valid version.
type Range struct {
	Min int `json:"min"`
	Max int `json:"max"`
}

// Contains reports whether v is in the range.
func (r Range) Contains(v int) bool { return r.Min <= v && v <= r.Max }

// String returns "1" for a range of one version, and "1 to 2" otherwise.
func (r Range) String() string {
	if r.Min == r.Max {
		return fmt.Sprint(r.Min)
	}
	return fmt.Sprintf("%d to %d", r.Min, r.Max)
}

// Refusal returns the text of the error for something whose version is outside the range. The text has both versions
// and the way forward. The subject starts the sentence, as in "the backup has format version".
func (r Range) Refusal(subject string, found int) string {
	return r.RefusalBy(Release, subject, found)
}

// RefusalBy is like Refusal, for a range that the given release supports.
func (r Range) RefusalBy(release, subject string, found int) string {
	advice := "use a newer release of ClusterKit"
	if found < r.Min {
		advice = "use an older release of ClusterKit that supports it, and upgrade from there"
	}
	return fmt.Sprintf("%s %d, but ClusterKit %s supports %v; %s", subject, found, release, r, advice)
}

// RefusalOfUnreleased is like Refusal, for a version that only builds from before the first release have written.
// No release reads such data, so there is no upgrade to recommend.
func (r Range) RefusalOfUnreleased(subject string, found int) string {
	return fmt.Sprintf("%s %d, but ClusterKit %s supports %v; no release reads the data of an unreleased build: "+
		"run the build that wrote it, and copy the data into a new cluster with your program",
		subject, found, Release, r)
}
