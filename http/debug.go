package http

import (
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strings"
)

// debugPath leaves the other paths below /debug to a mounted handler.
const debugPath = "/debug/clusterkit"

// serveDebug serves the parts of "clusterkit debug" that no other endpoint has. It needs no topology.
func (h *Handler) serveDebug(w http.ResponseWriter, _ *http.Request) error {
	// Unlike runtime.Stack, this profile has no arguments or labels, which may be the application's data. It also does
	// not stop the process while it reads the stacks, which could cost the node its lease.
	const extraRecords = 1024 // for goroutines that start in the meantime
	records := make([]runtime.StackRecord, 2*runtime.NumGoroutine()+extraRecords)
	n, ok := runtime.GoroutineProfile(records)
	if !ok {
		return codeNotReady.errorf("the number of goroutines has just doubled: try again")
	}
	return WriteOK(w, map[string]any{
		"node_id": h.node.ID(), "options": h.config.Options, "goroutines": formatStacks(records[:n]),
	})
}

// formatStacks lists each distinct stack once, the most frequent first.
func formatStacks(records []runtime.StackRecord) string {
	counts := make(map[runtime.StackRecord]int)
	for _, record := range records {
		counts[record]++
	}
	var text strings.Builder
	byCount := func(a, b runtime.StackRecord) int { return counts[b] - counts[a] }
	for _, record := range slices.SortedFunc(maps.Keys(counts), byCount) {
		fmt.Fprintf(&text, "%d of %d goroutines:\n", counts[record], len(records))
		for frames, more := runtime.CallersFrames(record.Stack()), true; more; {
			var frame runtime.Frame
			frame, more = frames.Next()
			fmt.Fprintf(&text, "    %s  %s:%d\n", frame.Function, frame.File, frame.Line)
		}
	}
	return text.String()
}
