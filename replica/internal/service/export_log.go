package service

import (
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// packTail completes the response to an OpReadLog with the changes to the application's tables.
func (s *Service) packTail(tail *tablestate.Tail, response *protocol.Response) {
	t := s.node.Topology()
	// The names may come from a restore that the engine has not seen yet. The sender must learn of that restore.
	response.TopologyVersion = max(response.TopologyVersion, t.Version)
	names := newTableNames(t)
	var packer tablebackup.LogPacker
	tail.Read(response, func(c tablestate.LoggedChange) {
		if table, ok := names.of(c.Table); ok {
			packer.Add(c.Index, c.Clock, tablebackup.Change{
				Kind: changeKind(c), Revision: c.Record.Revision, MachineVersion: c.MachineVersion,
				Entry: backupEntry(table, c.Key, c.Record),
			})
		}
	})
	response.Result = packer.Bytes()
}

func changeKind(c tablestate.LoggedChange) tablebackup.ChangeKind {
	switch {
	case c.IsCommand:
		return tablebackup.ChangeCommand
	case c.Record.Exists:
		return tablebackup.ChangePut
	case c.Record.Expired:
		return tablebackup.ChangeExpire
	}
	return tablebackup.ChangeDelete
}
