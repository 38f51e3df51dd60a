// Package load measures how much work each partition causes for its primary. The package is not public API.
//
// Suppose that node-1 serves 3,000 requests of partition-5 in ten seconds. Its [Meter] counts them. The Raft leader
// takes a [Sample] from every meter each [SampleInterval], which resets the meter. It adds the 300 requests a second to
// its [Estimate], and the planner moves primary roles by that estimate.
//
// The unit of load is one request. Routes, tables, caches and state machines count 1 for each request that they serve
// as a primary, and the application can add any cost for a key.
//
// All of this is soft state. A lost sample takes its period with it, so the next rate is still right. A new leader
// starts a new estimate. No Raft entry has a load.
package load
