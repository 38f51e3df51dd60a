package hooks

import (
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Copies in the background
//
// A learner calls its ChangeFuncs under a profiler label. A goroutine inherits the labels of the one that starts it,
// and the goroutine profile shows them. That profile is a consistent snapshot, so it also has the child of a goroutine
// that has just exited. Unlike runtime.Stack, it does not stop the world while it walks the stacks.
//
// Every goroutine with the label counts as part of the copy, unless it is known to be housekeeping. If that guess is
// wrong, the copy waits and health names the function, whereas the opposite guess would lose data. Only MinCopyTime
// covers the work that has no label: a queue, a timer's function, or a goroutine that sets labels of its own.

const (
	copyLabel = "clusterkit_copy"
	// lookInterval is the least time between two looks at the profile while a copy runs.
	lookInterval = time.Second
	// lookRestFactor keeps the looks below 5 % of one core. With 100,000 goroutines, each takes about 100 ms.
	// maxLookRest keeps a pause of the process during a look from delaying the next one for minutes.
	lookRestFactor, maxLookRest = 20, 5 * time.Second
	// longCopy is how long goroutines may run before Problems names one, and before the next copy stops waiting for
	// those whose source is down. It covers a restart of the source. Behind a lost host, they could hang for hours.
	longCopy = 30 * time.Second
	// maxIdleFrames is more than housekeeping needs. The profile omits the outermost frames of a stack beyond 128.
	maxIdleFrames = 32
)

var (
	labelLine = regexp.MustCompile(`(?m)^# labels: \{"` + copyLabel + `":"(\w+)"\}$`)
	frameLine = regexp.MustCompile(`(?m)^#\t0x\w+\t+(\S+)\+0x`)
	// housekeeping matches the unexported functions of the libraries whose own goroutines only keep a connection, or
	// serve a caller that waits. An exported function may be the copy, as in "go http.Get(url)".
	housekeeping = regexp.MustCompile(`^(context|os/signal|net/http|database/sql|golang\.org/x/net|` +
		`google\.golang\.org/grpc|github\.com/(go-sql-driver|jackc|lib/pq|microsoft/go-mssqldb|redis)|` +
		`github\.com/skshohagmiah/clusterkit/(cache|client|hooks|http|raftstore|replica|store|workload|` +
		`internal/(node|transport|util)))([./].*)?\.[a-z0-9]\w*$`)
)

// backgroundCopy stands for the goroutines that the ChangeFuncs of one job have started. Like them, it outlasts the
// assignment. The zero value means that none runs.
type backgroundCopy struct {
	label     string
	source    string // the ID of the node that they copy from
	startedAt time.Time
	seen      string // describes one that the last look has found; "" before the first look
}

// awaitsEarlierCopy reports whether the hooks must not be called yet. Suppose that the source has restarted during a
// copy. A goroutine that continues there would overwrite the next copy with old values. The caller must hold d.mu.
func (d *Dispatcher) awaitsEarlierCopy(progress *delivery) bool {
	return progress.background.label != "" &&
		(d.topology.Active(progress.background.source) || time.Since(progress.assignedAt) < longCopy)
}

// awaitLook makes the job wait for a look at the goroutines, which all partitions share. The caller must hold d.mu.
func (d *Dispatcher) awaitLook(j *job) {
	j.deliver, j.wait = false, lookInterval
	if d.isLooking.Swap(true) {
		return
	}
	labels := make(map[int]string) // A hook that returns after this may start goroutines that the profile lacks.
	for index, progress := range d.deliveries {
		labels[index] = progress.background.label
	}
	d.watchers.Go(func() {
		wakeup.Sleep(d.ctx, d.look(labels))
		d.isLooking.Store(false)
	})
}

// look finds out which of the copies with the given labels have ended. It returns the time until the next look.
func (d *Dispatcher) look(labels map[int]string) (rest time.Duration) {
	began := time.Now()
	copiers := findCopiers()
	rest = min(lookRestFactor*time.Since(began), maxLookRest)
	d.mu.Lock()
	defer d.mu.Unlock()
	for index, label := range labels {
		switch background := &d.deliveries[index].background; {
		case label == "" || label != background.label || d.stopping:
		case copiers[label] != "":
			background.seen, rest = copiers[label], max(rest, lookInterval)
		default:
			*background = backgroundCopy{}
			d.schedule(index)
		}
	}
	return rest
}

// findCopiers returns, for each label, the outermost functions of one goroutine that is not housekeeping.
func findCopiers() map[string]string {
	var profile strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // A Builder does not fail.
	copiers := make(map[string]string)
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		label := labelLine.FindStringSubmatch(stack)
		if label == nil {
			continue
		}
		var calls []string
		for _, frame := range slices.Backward(frameLine.FindAllStringSubmatch(stack, -1)) {
			if !strings.HasPrefix(frame[1], "sync.") { // WaitGroup.Go says nothing about its function.
				calls = append(calls, frame[1])
			}
		}
		if len(calls) == 0 || len(calls) > maxIdleFrames || !housekeeping.MatchString(calls[0]) {
			copiers[label[1]] = "goroutine " + strings.Join(calls[:min(len(calls), 3)], " > ")
		}
	}
	return copiers
}
