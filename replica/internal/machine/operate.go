package machine

import (
	"context"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
)

// Operate implements tablehost.Service.OperateMachine. ctx may have no deadline.
func (m *Manager) Operate(ctx context.Context, operation httpjson.MachineOperation) error {
	t := m.host.Topology()
	record := t.Table(operation.Machine)
	if record == nil || !record.Options.StateMachine {
		return fmt.Errorf(`%w: the cluster has no state machine %.130q: "clusterkit table list" shows the machines`,
			topology.ErrNotFound, operation.Machine)
	}
	switch operation.Action {
	default:
		return fmt.Errorf("%w: unknown operation %q", topology.ErrInvalid, operation.Action)
	}
}

// findPartition returns the partition with an ID, or topology.ErrNotFound.
func findPartition(t *topology.Topology, id string) (*topology.Partition, error) {
	i := slices.IndexFunc(t.Partitions, func(p *topology.Partition) bool { return p.ID == id })
	if i < 0 {
		return nil, fmt.Errorf("%w: there is no partition %.40q: use an ID such as partition-0", topology.ErrNotFound, id)
	}
	return t.Partitions[i], nil
}
