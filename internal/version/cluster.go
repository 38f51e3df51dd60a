//go:build !clusterkit_next

package version

// maxCluster is the newest cluster version that this release supports.
const maxCluster = 14
