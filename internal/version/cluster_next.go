//go:build clusterkit_next

package version

// maxCluster is the newest cluster version of the test build, which stands in for a future release.
// Never run this build on real data: no release will read its version 15.
const maxCluster = 15
