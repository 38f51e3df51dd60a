// Package network is internal to ClusterKit, and may change with any release. It emulates an IP
// network on one machine. Each host is a network namespace. A switch in this process forwards
// packets between the hosts, and applies a Link to each direction of each pair.
//
//	process ── tun0 ─┐                 ┌─ tun0 ── process
//	namespace of A   ├─── Link(A→B) ───┤   namespace of B
//
// The package does not use tc netem, which some kernels lack and which has no per-pair settings.
// The namespaces are anonymous, so they disappear with the processes. Isolate moves the program
// itself into a private namespace, which leaves the machine's own network untouched.
//
// NewBridged replaces the switch with a Linux bridge, for measurements that the switch would distort.
//
// The package needs root and /dev/net/tun; see Supported.
package network
