package backup

// Step is a phase of a backup or a restore.
type Step int

const (
	// Exporting counts the bytes that a backup has read from the cluster. Their total is unknown.
	Exporting Step = iota + 1
	// Verifying counts the bytes of a file that are checked. Their total is unknown.
	Verifying
	// Restoring counts the bytes of a file that a restore has passed.
	Restoring
	// Copying counts the partitions of a store that the followers have copied.
	Copying
	// Opening counts nothing. The nodes are still opening the restored state machines.
	Opening
)

// Progress receives the work so far, on the goroutine of the caller. It may be nil.
type Progress func(step Step, done, total int64)

func (p Progress) report(step Step, done, total int64) {
	if p != nil {
		p(step, done, total)
	}
}
