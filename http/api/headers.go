package api

// MinVersionHeader is an optional request header with a topology version, in decimal. A node with an older topology
// responds with the code not_ready. Endpoints that need no permission, such as /health, ignore it.
//
// Suppose that a backup goes through a load balancer, and that one node is cut off. Without the header, the backup
// could take its tables from a current node, and yesterday's custom data from that one.
const MinVersionHeader = "Clusterkit-Min-Version"
