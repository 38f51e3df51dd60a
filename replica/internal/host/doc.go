// Package host runs the replicated logs of the partitions that a node holds: it brings
// package replog the topology, other nodes, time and a disk.
//
//	Propose ──▶ partition ──▶ mesh ──▶ partition on another node
//	   ▲           │   ▲                    │
//	   └── Apply ◀─┘   └───── standing ◀────┘
//	               │
//	               └──▶ nodelog: one sync for all partitions, after which an entry counts
//	                       └──▶ checkpoint: what is applied, so that the log can forget it
//
// Nothing is done for a partition that is quiet, and one whose Apply is slow holds up no other:
// see Config.Blocks. Followers take the snapshots (lend.go); after a restart partitions come back
// one by one (replay.go).
//
// On a node that is Volatile there is no disk: what is in memory counts, and is gone with
// the process. Otherwise a node that restarts has every entry that it has confirmed. What
// its disk has lost or changed is never taken for the whole: see ErrDamaged.
package host
