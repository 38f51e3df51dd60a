// Package inflight tracks the writes that a node is executing as the primary of its partitions.
// It serializes the writes to each key and assigns them increasing sequence numbers. Before a node
// hands over or copies a partition, it waits for that partition's in-flight writes.
package inflight
