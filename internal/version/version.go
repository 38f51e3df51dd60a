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

// FirstCluster is the cluster version of release 0.1.0, and the oldest that nodes use with each other. It never
// changes, because the data of every release must open.
const FirstCluster = 13

// MigratedCluster is the one older version whose DataDirs open. It becomes FirstCluster with the next commit.
const MigratedCluster = 11

// IsReadable reports whether this release reads the DataDirs, Raft entries and snapshots of a cluster version.
func IsReadable(cluster int) bool { return cluster == MigratedCluster || Cluster().Contains(cluster) }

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

// ClusterRefusal is like Refusal, for a cluster version outside Cluster. Its advice keeps the cluster's data.
func ClusterRefusal(subject string, found int) string {
	advice := `run the old build, take a backup with its CLI ("clusterkit backup > FILE"), start a new cluster of ` +
		`this release in empty DataDirs, and restore the backup with this release's CLI ("clusterkit restore FILE")`
	switch {
	case found >= FirstCluster:
		return Cluster().Refusal(subject, found)
	case found == MigratedCluster:
		advice = "stop all nodes, and then start them all with this release, on the same DataDirs"
	}
	return fmt.Sprintf("%s %d, but ClusterKit %s supports %v; %s", subject, found, Release, Cluster(), advice)
}
