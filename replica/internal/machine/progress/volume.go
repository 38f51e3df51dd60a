package progress

import "sort"

// marksPerLog is about how many marks a Volume adds while its log doubles. It limits their memory.
const marksPerLog = 32

// Volume estimates the size of a log from the commands that this process has applied. It knows nothing of the earlier
// ones, so a log can exceed a limit by what it had at the last restart. The zero value is an empty log.
//
// It keeps a mark every few commands, with the bytes up to there. Suppose that the marks are (700, 1 MiB) and
// (800, 2 MiB), and that 2.5 MiB have been applied. A trim through 700 then leaves 1.5 MiB.
type Volume struct {
	marks []mark
	// last is the newest command, and trimmed is the last mark that a trim has removed.
	last, trimmed mark
}

type mark struct {
	index uint64
	total int64
}

// Add counts a command, unless it has counted that one or a later one. Two marks are at least minSpacing bytes apart.
func (v *Volume) Add(index uint64, bytes int, minSpacing int64) {
	if index <= v.last.index {
		return
	}
	v.last = mark{index: index, total: v.last.total + int64(bytes)}
	previous := v.trimmed
	if len(v.marks) > 0 {
		previous = v.marks[len(v.marks)-1]
	}
	if v.last.total-previous.total >= max(minSpacing, v.Bytes()/marksPerLog) {
		v.marks = append(v.marks, v.last)
	}
}

// Trim forgets the commands up to an index.
func (v *Volume) Trim(through uint64) {
	for len(v.marks) > 0 && v.marks[0].index <= through {
		v.trimmed = v.marks[0]
		v.marks = v.marks[1:]
	}
	if v.last.index <= through {
		v.trimmed = v.last
	}
}

// Bytes returns the size of the log. It may include the commands between the floor and the mark before it.
func (v *Volume) Bytes() int64 { return v.last.total - v.trimmed.total }

// Expendable returns the last command through which a trim leaves at least the given bytes, or 0.
func (v *Volume) Expendable(retainBytes int64) uint64 {
	kept := sort.Search(len(v.marks), func(i int) bool { return v.last.total-v.marks[i].total < retainBytes })
	if kept == 0 {
		return 0
	}
	return v.marks[kept-1].index
}
