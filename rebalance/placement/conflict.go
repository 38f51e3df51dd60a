package placement

import "fmt"

// ConflictKind identifies a placement rule that cannot be satisfied.
type ConflictKind string

const (
	// TooFewNodes means that there are fewer nodes than ReplicationFactor. Want and Got are replicas per
	// partition.
	TooFewNodes ConflictKind = "too_few_nodes"
	// ZonesTooSmall means that the zones cannot hold ReplicationFactor replicas of a partition with at most
	// ceil(RF/zones) each. Want and Got are the replicas of one partition that a zone may hold.
	ZonesTooSmall ConflictKind = "zones_too_small"
	// ZoneOutweighed means that the zone's weight calls for more replicas than its cap per partition allows.
	// The other zones hold the excess. Want and Got are replicas in the zone.
	ZoneOutweighed ConflictKind = "zone_outweighed"
	// NodeOutweighed means that the node's weight calls for more than one replica of each partition. Want and
	// Got are replicas on the node.
	NodeOutweighed ConflictKind = "node_outweighed"
	// PinsShareZone means that a partition has more pinned replicas in the zone than the zone cap allows. Want and
	// Got are the replicas of that partition in the zone.
	PinsShareZone ConflictKind = "pins_share_zone"
	// ReplicasUneven means that no sequence of moves gives the node its share of replicas. Want and Got are
	// replicas on the node.
	ReplicasUneven ConflictKind = "replicas_uneven"
)

// Conflict describes a rule that a Placement violates.
type Conflict struct {
	Kind ConflictKind
	// Node is the key of the node concerned, or "".
	Node string
	// Zone is the zone concerned, or "".
	Zone string
	// Want is the value that the rule requires, and Got is the value achieved. Kind determines the unit.
	Want, Got int
}

// String explains the conflict in a sentence.
func (c Conflict) String() string {
	switch c.Kind {
	case TooFewNodes:
		return fmt.Sprintf("%d replicas wanted, but the nodes allow only %d", c.Want, c.Got)
	case ZonesTooSmall:
		return fmt.Sprintf("zones are too small for %d replicas of a partition each, so up to %d share a zone",
			c.Want, c.Got)
	case ZoneOutweighed:
		return fmt.Sprintf("zone %q should hold %d replicas by weight, its cap allows %d", c.Zone, c.Want, c.Got)
	case NodeOutweighed:
		return fmt.Sprintf("node %q should hold %d replicas by weight, one per partition allows %d",
			c.Node, c.Want, c.Got)
	case PinsShareZone:
		return fmt.Sprintf("zone %q should hold at most %d replicas of a partition, but %d are pinned there: "+
			"unpin that partition", c.Zone, c.Want, c.Got)
	case ReplicasUneven:
		return fmt.Sprintf("node %q should hold %d replicas, it holds %d", c.Node, c.Want, c.Got)
	}
	return string(c.Kind)
}
