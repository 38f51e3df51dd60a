package fsm

// MarkMismatch sets or clears Partition.Mismatch at the request of the primary.
type MarkMismatch struct {
	Partition int
	Epoch     uint64 // must be the partition's current epoch, which fences a former primary
	Mismatch  bool
}

func (c MarkMismatch) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case p.Primary == "" || p.Epoch != c.Epoch:
		return notPrimary("the epoch is not current")
	case p.Mismatch == c.Mismatch:
		return unchanged("the partition already has this flag")
	}
	d.mutablePartition(c.Partition).Mismatch = c.Mismatch
	return changed()
}
