package topology

import (
	"cmp"
	"slices"
)

// DataProblemKinds returns all kinds, the most severe first.
func DataProblemKinds() []DataProblemKind {
	return []DataProblemKind{
		ProblemNoIntactReplica,
		ProblemMismatch,
		ProblemDamaged,
		ProblemRebuilding,
		ProblemFallingBehind,
		ProblemNoRoom,
		ProblemLowSpace,
		ProblemUnfinishedRestore,
	}
}

// DataProblems returns the current problems, sorted by severity and then by node ID. It takes O(replicas) time.
func (t *Topology) DataProblems() []DataProblem {
	type group struct {
		kind DataProblemKind
		node string
	}
	partitions := make(map[group][]string)
	add := func(kind DataProblemKind, node string, p *Partition) {
		key := group{kind, node}
		partitions[key] = append(partitions[key], p.ID)
	}
	for _, p := range t.Partitions {
		if p.NoIntactReplica() {
			add(ProblemNoIntactReplica, "", p)
		}
		if p.Mismatch {
			add(ProblemMismatch, "", p)
		}
		for i := range p.Replicas {
			r := &p.Replicas[i]
			if r.Damaged() {
				add(ProblemDamaged, r.Node, p)
			}
			if r.Rebuilding() {
				add(ProblemRebuilding, r.Node, p)
			}
			if r.FallingBehind {
				add(ProblemFallingBehind, r.Node, p)
			}
		}
	}
	t.addSpaceProblems(add)
	var problems []DataProblem
	for key, ids := range partitions {
		problems = append(problems, DataProblem{Kind: key.kind, Node: key.node, Partitions: ids})
	}
	if t.Restore != nil {
		problems = append(problems,
			DataProblem{Kind: ProblemUnfinishedRestore, Partitions: []string{}, Tables: t.Restore.TableNames()})
	}
	kinds := DataProblemKinds()
	slices.SortFunc(problems, func(a, b DataProblem) int {
		return cmp.Or(slices.Index(kinds, a.Kind)-slices.Index(kinds, b.Kind), cmp.Compare(a.Node, b.Node))
	})
	return problems
}
