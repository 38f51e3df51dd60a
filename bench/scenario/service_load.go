package scenario

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// maxServiceRequests ends a load early, because the harness keeps a sample of each request in memory.
	maxServiceRequests = 5_000_000
	// burstQuiet is the time without an error that separates two periods with errors.
	burstQuiet = time.Second
	// maxNotedBursts limits the periods with errors that the report describes for each load.
	maxNotedBursts = 10
)

// measureService runs the loads of "run -url". An interrupt ends it early, and is no error.
func (o *runOptions) measureService(ctx context.Context, env *command.Env, flags command.Flags) error {
	for _, name := range slices.Concat(ownClusterFlags, []string{
		"addr", "table", "token-in-clear", "workload", "value-size", "margin", "rounds", "against",
	}) {
		if flags.IsSet(name) {
			return fmt.Errorf("-%s does not apply to your own service: remove it or -url", name)
		}
	}
	if err := o.service.prepare(flags); err != nil {
		return err
	}
	defer o.service.transport.CloseIdleConnections()
	var unreachable []error
	for _, template := range o.service.templates {
		if err := o.service.connect(ctx, template); err != nil {
			unreachable = append(unreachable, err)
		}
	}
	if len(unreachable) == len(o.service.templates) {
		return errors.Join(unreachable...)
	}
	for _, err := range unreachable { // The user may be measuring a cluster with a failed node.
		env.Logf("%v", err)
	}
	t := &command.Trial{Env: env, System: cluster.System{Name: "service"}}
	for _, l := range o.loads(workload.Kind{Name: o.service.templates[0].Method(), Keys: 10_000}, env.Seed) {
		t.Logf("%s: running for %v, or until Ctrl-C", l.name, o.duration)
		result, tallies := l.sendRequests(ctx)
		if lasted := result.To.Sub(result.From); lasted < o.duration {
			reason := "an interrupt"
			if ctx.Err() == nil {
				reason = "the limit of " + report.Number(maxServiceRequests) + " requests"
			}
			t.Report.Note("%s: %s ended the load after %.1f s.", l.name, reason, lasted.Seconds())
		}
		l.reportService(t, result, tallies)
		if ctx.Err() != nil {
			break
		}
	}
	return nil
}

// sendRequests runs a load on the service. The Label of a sample is the index of its URL. It also returns the number of
// requests with each outcome. Both omit the requests that an interrupt has canceled.
func (l load) sendRequests(ctx context.Context) (workload.Result, map[string]int) {
	s, config := &l.service, l.plan.Config
	config.Keys, config.Duration, config.Timeout = s.keys(l.plan.KeyCount), l.duration, s.timeout
	config.Workers = max(config.Workers, min(int(config.Rate*s.timeout.Seconds()), maxOpenLoopWorkers))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	tallies := make(map[string]int)
	result := workload.Run(ctx, config, func(requestCtx context.Context, op *workload.Op) error {
		if op.Sequence >= maxServiceRequests {
			cancel()
		}
		index := op.Sequence % len(s.templates)
		if config.Rate == 0 && config.Workers >= len(s.templates) {
			index = op.Worker % len(s.templates) // Otherwise one server that hangs would soon hold all callers.
		}
		op.Label = strconv.Itoa(index)
		status, err := s.send(requestCtx, s.templates[index], op.Key)
		if status == 0 && ctx.Err() != nil {
			return errInterrupted
		}
		mu.Lock()
		defer mu.Unlock()
		tallies[outcomeOf(status, err)]++
		return err
	})
	return result.Where(func(s workload.Sample) bool { return !errors.Is(s.Err, errInterrupted) }), tallies
}

var errInterrupted = errors.New("the load was interrupted")

func outcomeOf(status int, err error) string {
	switch {
	case status != 0:
		return "status " + strconv.Itoa(status)
	case errors.Is(err, context.DeadlineExceeded):
		return "timed out"
	default:
		return "connection failed"
	}
}

// reportService reports a load on the service. Errors only miss a target, because the user may be testing a failover.
func (l load) reportService(t *command.Trial, result workload.Result, tallies map[string]int) {
	if result.Succeeded().Count() > 0 {
		summary := result.Summary()
		l.report(t, summary)
		if summary.Failed == 0 && summary.PerSecond < 0.95*l.plan.Rate {
			t.Report.Note("The service cannot sustain the load %q, so its latency depends on -duration.", l.name)
		}
	}
	for _, outcome := range slices.Sorted(maps.Keys(tallies)) {
		t.AddCost(l.name+": "+outcome, "ops", float64(tallies[outcome]))
	}
	reportOutages(t, l.name, result)
	for index, template := range l.service.templates {
		origin := template.Origin()
		name := fmt.Sprintf("%s, URL %d at %s", l.name, index+1, origin.Host)
		own := result.Where(func(s workload.Sample) bool { return s.Label == strconv.Itoa(index) })
		if len(l.service.templates) > 1 {
			t.AddGain(name+": throughput", "ops/s", own.CompletedBetween(own.From, own.To).PerSecond())
			t.AddCost(name+": longest gap", "ms", longestOutage(own, own.From, own.To))
			t.AddCost(name+": failed", "ops", float64(own.Failed().Count()))
		}
		if own.Succeeded().Count() == 0 {
			t.Check(name+": any success", errors.Join(errors.New("no request has succeeded"), own.Err()))
		}
	}
	plotOverTime(t, "over time: "+l.name, report.Plot{X: "seconds since the load began"}, result, result.From)
}

// reportOutages reports the longest time without a success, and the periods with errors. The first shows a failure of
// the whole service. If only the keys of one node fail, the other keys hide that gap, and only the periods show it.
func reportOutages(t *command.Trial, name string, result workload.Result) {
	t.AddCost(name+": longest gap", "ms", longestOutage(result, result.From, result.To))
	t.AddLimited(name+": failed", "ops", 0, float64(result.Failed().Count()))
	bursts := result.Bursts(burstQuiet)
	var longest time.Duration
	for i, burst := range bursts {
		longest = max(longest, burst.To.Sub(burst.From))
		if i < maxNotedBursts {
			t.Report.Note("%s: from %.2f s to %.2f s, %d failed. The first error: %v", name,
				burst.From.Sub(result.From).Seconds(), burst.To.Sub(result.From).Seconds(), burst.Count(), burst.Err())
		}
	}
	t.AddCost(name+": periods with errors", "", float64(len(bursts)))
	t.AddDuration(name+": longest period with errors", longest)
}
