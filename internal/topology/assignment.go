package topology

// Assignment is the desired state of one partition on one node. ClusterKit calls the application's hooks when an
// assignment changes. Assignments can be compared with ==.
type Assignment struct {
	// Role is the node's role in the partition.
	Role Role
	// Epoch is the partition's epoch for RolePrimary, RoleRevoked and RoleReplica, and 0 for the other roles.
	// A learner has none, because a second copy in one session could be taken for the first, acknowledged one.
	Epoch uint64
	// Session is the move's session for RoleRevoked, 0 for RoleNone, and the replica's session otherwise.
	Session uint64
	// Incarnation is the node's incarnation, so a restarted node receives its assignments again. It is 0 for RoleNone.
	Incarnation uint64
}

// Assignment returns the desired state of p on the node.
func (t *Topology) Assignment(node *Node, p *Partition) Assignment {
	r := p.Replica(node.ID)
	if r == nil {
		// A node that is down may still be running. It keeps its former replicas until it has registered again.
		if t.HasFormerReplica(node.UUID, p.Index) {
			return Assignment{Role: RoleLeaving, Incarnation: node.Incarnation}
		}
		return Assignment{Role: RoleNone}
	}
	a := Assignment{Session: r.Session, Incarnation: node.Incarnation}
	switch {
	case r.State == ReplicaLearner:
		a.Role = RoleLearner
	case r.State == ReplicaLeaving:
		a.Role = RoleLeaving
	case r.State == ReplicaOut:
		a.Role = RoleOut
	case p.Primary != node.ID:
		a.Role, a.Epoch = RoleReplica, p.Epoch
	case p.Serving() == "":
		a.Role, a.Epoch, a.Session = RoleRevoked, p.Epoch, p.Move.Session
	default:
		a.Role, a.Epoch = RolePrimary, p.Epoch
	}
	return a
}
