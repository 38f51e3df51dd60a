package topology

import "slices"

// Watermark is a limit on the total size of a node's replicas, relative to Node.CapacityBytes.
//
// The low and high watermarks follow Elasticsearch's disk-based shard allocation, including its max_headroom. They
// differ in two ways. They ignore the space of other programs, so a large shared disk may be almost full. The low
// watermark is 80 % instead of 85 %, because compactions change the sizes by several percent.
type Watermark int

const (
	// WatermarkLow limits the placement of replicas. It leaves 20 % of the capacity free, and at most 300 GiB.
	WatermarkLow Watermark = iota
	// WatermarkHigh is the level above which replicas move away. It leaves 10 % free, and at most 150 GiB.
	WatermarkHigh
	// WatermarkFull is the capacity itself.
	WatermarkFull
)

const (
	// MaxPartitionBytes limits an element of Topology.PartitionBytes, so that their sum cannot overflow.
	MaxPartitionBytes int64 = 1 << 45
	// MaxCapacityBytes limits Node.CapacityBytes. It is also the capacity of a node that has reported none.
	MaxCapacityBytes int64 = 1 << 62

	maxHeadroomBytes = 150 << 30
)

// Limit returns the watermark of the node in bytes.
func (w Watermark) Limit(n *Node) int64 {
	if n.CapacityBytes == 0 {
		return MaxCapacityBytes
	}
	headroom := min(n.CapacityBytes/10, maxHeadroomBytes)
	switch w {
	case WatermarkLow:
		return n.CapacityBytes - 2*headroom
	case WatermarkHigh:
		return n.CapacityBytes - headroom
	default:
		return n.CapacityBytes
	}
}

// SizeOf returns the reported size of one replica of p in bytes, or 0 if it is unknown.
func (t *Topology) SizeOf(p *Partition) int64 {
	if p.Index >= len(t.PartitionBytes) || len(p.Replicas) == 0 {
		return 0
	}
	return t.PartitionBytes[p.Index]
}

// DiskUsage maps the ID of a node to the total size of its replicas in bytes.
type DiskUsage map[string]int64

// DiskUsage returns the usage of all nodes. A copy in flight counts in full on both its source and its target.
// The caller owns the result. DiskUsage takes O(replicas) time.
func (t *Topology) DiskUsage() DiskUsage {
	usage := make(DiskUsage)
	for i, size := range t.PartitionBytes {
		if size == 0 {
			continue
		}
		for _, r := range t.Partitions[i].Replicas {
			usage[r.Node] += size
		}
	}
	return usage
}

// Room returns the bytes that the node can add before it exceeds the watermark. It is negative above the watermark.
func (u DiskUsage) Room(n *Node, w Watermark) int64 { return w.Limit(n) - u[n.ID] }

// LacksReplica reports whether fewer than ReplicationFactor replicas of p are in-sync or able to catch up.
func (t *Topology) LacksReplica(p *Partition) bool {
	usable := 0
	for i := range p.Replicas {
		r := &p.Replicas[i]
		n := t.Node(r.Node)
		canCatchUp := r.IsExpectedBack() && n.Impairment != ImpairmentDiskFull
		if n.State == NodeActive && (r.State == ReplicaInSync || canCatchUp) {
			usable++
		}
	}
	return usable < t.Config.ReplicationFactor
}

// WaitingForRoom returns the IDs of the partitions that need a new replica for which no node has room.
func (t *Topology) WaitingForRoom() (ids []string) {
	usage := t.DiskUsage()
	leastRoom := MaxCapacityBytes
	for _, n := range t.ActiveNodes() {
		leastRoom = min(leastRoom, usage.Room(n, WatermarkLow))
	}
	for _, p := range t.Partitions {
		if t.SizeOf(p) > leastRoom && t.waitsForRoom(p, usage) {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// waitsForRoom reports whether p needs a new replica, and only a lack of room excludes the nodes that could take it.
func (t *Topology) waitsForRoom(p *Partition, usage DiskUsage) bool {
	isDraining := func(r Replica) bool { return t.Node(r.Node).Draining() }
	watermark := WatermarkLow
	switch {
	case p.Move != nil || p.Primary == "":
		return false
	case t.LacksReplica(p):
		watermark = WatermarkHigh
	case !slices.ContainsFunc(p.Replicas, isDraining):
		return false
	}
	hasCandidate := false
	for _, n := range t.Nodes {
		if !n.CanKeepReplicas() || n.Intent != IntentNone || p.Replica(n.ID) != nil {
			continue
		}
		if n.CanTakeReplicas() && t.SizeOf(p) <= usage.Room(n, watermark) {
			return false
		}
		hasCandidate = true
	}
	return hasCandidate
}
