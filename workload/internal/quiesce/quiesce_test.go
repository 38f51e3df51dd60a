package quiesce

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

const (
	ms   = time.Millisecond
	tick = 10 * ms
)

// load is a source of requests.
type load struct {
	partition int
	route     string
	// The requests arrive at first, and then after each interval. An interval of 0 means a single request.
	first, interval time.Duration
	work            time.Duration
	// calls is the request that the handler sends after its work, and waits for. Its first and interval are unused.
	calls *load
}

// call is one request of a load.
type call struct {
	*load
	arrived, began    time.Duration
	isRunning, isDone bool
	child             *call
}

// model runs the Releases of some partitions of one node against loads. A partition that has moved serves everything.
type model struct {
	loads      []load
	partitions int
	grace      time.Duration
	deadline   time.Duration
	withdrawal time.Duration
	patient    bool
	jobNeeds   time.Duration // how long the job of each partition takes to return
	seed       uint64
}

// result is what the clients of a model have seen.
type result struct {
	took        time.Duration
	canceled    int
	longestWait map[string]time.Duration
	jobStopped  time.Duration // when the last job was canceled
}

// owner is the state of one partition in a model.
type owner struct {
	release    *Release
	decision   Decision
	canceledAt time.Duration
	calls      []*call
}

func (m model) run(t interface{ Fatalf(string, ...any) }) result {
	random := rand.New(rand.NewPCG(m.seed, 0))
	out := result{longestWait: make(map[string]time.Duration)}
	owners := make([]*owner, max(m.partitions, 1))
	for i := range owners {
		owners[i] = &owner{release: New(), canceledAt: Never}
	}
	var calls []*call
	var start time.Duration
	for _, l := range m.loads {
		start = min(start, l.first)
	}
	for now := start; now < time.Hour; now += tick {
		for i, l := range m.loads {
			if now == l.first || (l.interval > 0 && now > l.first && (now-l.first)%l.interval == 0) {
				calls = append(calls, &call{load: &m.loads[i], arrived: now})
			}
		}
		calls = advance(calls, owners, now, &out)
		if now < 0 {
			continue
		}
		for _, o := range owners {
			if !o.decision.Done {
				m.decide(t, o, now, random.Float64(), &out)
			}
		}
		if !slices.ContainsFunc(owners, func(o *owner) bool { return !o.decision.Done }) {
			out.took = now
			return out
		}
	}
	t.Fatalf("a release has not ended")
	return out
}

// advance admits and ends calls, and returns those that remain.
func advance(calls []*call, owners []*owner, now time.Duration, out *result) []*call {
	for i := 0; i < len(calls); i++ {
		c, o := calls[i], owners[calls[i].partition]
		switch {
		case !c.isRunning:
			out.longestWait[c.route] = max(out.longestWait[c.route], now-c.arrived)
			if o.decision.Done || !o.decision.HeldBack.Contains(c.route) {
				c.isRunning, c.began = true, now
				o.calls = append(o.calls, c)
			}
		case now < c.began+c.work:
		case c.calls != nil && c.child == nil:
			c.child = &call{load: c.calls, arrived: now}
			calls = append(calls, c.child)
		case c.calls == nil || c.child.isDone:
			c.isDone = true
		}
	}
	if now < 0 {
		for _, o := range owners {
			o.calls = slices.DeleteFunc(o.calls, func(c *call) bool { return c.isDone })
		}
	}
	return slices.DeleteFunc(calls, func(c *call) bool { return c.isDone })
}

// decide applies one decision, and checks the invariants.
func (m model) decide(t interface{ Fatalf(string, ...any) }, o *owner, now time.Duration, random float64, out *result) {
	observation := Observation{
		Now: now, Patient: m.patient, Deadline: m.deadline, Withdrawal: m.withdrawal, Random: random,
		HasJobs: m.jobNeeds > 0 && now < o.canceledAt+m.jobNeeds,
	}
	for _, c := range o.calls {
		observation.Requests = append(observation.Requests, Request{c.route, c.began, m.grace, c.isDone})
	}
	o.calls = slices.DeleteFunc(o.calls, func(c *call) bool { return c.isDone })
	previous := o.decision
	o.decision = o.release.Next(observation)
	if o.decision.CancelJobs && !previous.CancelJobs {
		o.canceledAt, out.jobStopped = now, now
	}
	if !o.decision.Done {
		return
	}
	if !previous.HeldBack.All || !o.decision.HeldBack.All || observation.HasJobs {
		t.Fatalf("done after %+v, with jobs: %v", previous, observation.HasJobs)
	}
	for _, c := range o.calls {
		if now < min(max(c.began, 0)+m.grace, m.deadline) {
			t.Fatalf("a request that began at %v is canceled at %v", c.began, now)
		}
		c.isDone = true
		out.canceled++
	}
}

func steady(partition int, route string, work time.Duration, calls *load) load {
	return load{partition: partition, route: route, first: -time.Second, interval: 20 * ms, work: work, calls: calls}
}

func TestRelease_Situations(t *testing.T) {
	const grace = 30 * time.Second
	api := steady(0, "api", 30*ms, nil)
	report := load{route: "report", first: -time.Second, work: 16 * time.Second}
	reports := load{route: "report", first: -time.Minute, interval: time.Second, work: 15 * time.Second}
	newReports := load{route: "report", interval: 100 * ms, work: 15 * time.Second}
	poll := load{route: "poll", first: -time.Second, interval: time.Second, work: time.Hour}
	callTo := func(partition int, route string, calls *load) *load {
		return &load{partition: partition, route: route, work: 50 * ms, calls: calls}
	}
	sameRoute := func(l load) load {
		l.route = "api"
		return l
	}
	tests := []struct {
		name  string
		model model
		// took and apiWait are upper limits. apiWait applies to the requests of the route "api".
		took, apiWait time.Duration
		cancels       bool
	}{
		{name: "idle", took: 30 * ms},
		{name: "short requests", model: model{loads: []load{api}}, took: 150 * ms, apiWait: 100 * ms},
		{
			name: "one long request delays no other", model: model{loads: []load{api, sameRoute(report)}},
			took: 15200 * ms, apiWait: 100 * ms,
		},
		{
			name: "long requests delay no other route", model: model{loads: []load{api, reports}},
			took: 31 * time.Second, apiWait: 100 * ms,
		},
		{
			name:  "long requests before a deadline",
			model: model{loads: []load{api, reports}, deadline: 18 * time.Second},
			took:  16 * time.Second, apiWait: 100 * ms,
		},
		{
			name:  "long requests begin with the stop",
			model: model{loads: []load{api, newReports}, deadline: 18 * time.Second},
			took:  18 * time.Second, apiWait: 400 * ms,
		},
		{
			name: "endless requests", model: model{loads: []load{api, poll}},
			took: 61 * time.Second, apiWait: 100 * ms, cancels: true,
		},
		{
			name: "a slow job", model: model{loads: []load{api}, jobNeeds: 20 * time.Second},
			took: 20200 * ms, apiWait: 100 * ms,
		},
		{
			name:  "a route calls another in its partition",
			model: model{loads: []load{steady(0, "transfer", 50*ms, callTo(0, "api", nil)), api}},
			took:  time.Second, apiWait: 400 * ms,
		},
		{
			name: "three routes call each other in turn",
			model: model{loads: []load{
				steady(0, "order", 10*ms, callTo(0, "pay", callTo(0, "api", nil))),
				steady(0, "pay", 300*ms, callTo(0, "api", nil)), api,
			}},
			took: 5 * time.Second, apiWait: time.Second,
		},
		{
			name: "a long request calls another route before a deadline",
			model: model{deadline: 18 * time.Second, loads: []load{
				{route: "report", first: -time.Minute, interval: time.Second, work: 15 * time.Second, calls: &api},
			}},
			took: 16 * time.Second, apiWait: 100 * ms,
		},
		{
			name: "a route calls a slow one before a deadline",
			model: model{deadline: 28 * time.Second, loads: []load{{
				route: "order", first: -time.Minute + 500*ms, interval: time.Second, work: 2 * time.Second,
				calls: &load{route: "report", work: 6 * time.Second},
			}}},
			took: 17 * time.Second,
		},
		{
			name: "the partition becomes idle between two attempts",
			model: model{deadline: time.Minute, loads: []load{
				{route: "report", first: -time.Second, work: 8 * time.Second},
				{route: "report", first: 6 * time.Second, work: 12 * time.Second},
			}},
			took: 18100 * ms,
		},
		{
			name: "two slow routes begin with the stop",
			model: model{deadline: 18 * time.Second, loads: []load{
				newReports, {route: "export", first: 100 * ms, interval: 100 * ms, work: 15 * time.Second},
			}},
			took: 18 * time.Second,
		},
		{
			name: "a withdrawal that lasts until the deadline",
			model: model{deadline: 4 * time.Second, withdrawal: 4 * time.Second, loads: []load{
				steady(0, "api", 2*time.Second, nil),
			}},
			took: 4 * time.Second, apiWait: 2500 * ms,
		},
		{
			name: "two partitions call each other on one route",
			model: model{partitions: 2, loads: []load{
				steady(0, "api", 50*ms, callTo(1, "api", nil)), steady(1, "api", 50*ms, callTo(0, "api", nil)),
			}},
			took: 10 * time.Second, apiWait: time.Second,
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			m := test.model
			m.grace = Never
			if m.deadline == 0 {
				m.grace, m.deadline = grace, Never
			}
			for m.seed = range uint64(5) {
				got := m.run(t)
				if got.took > test.took || got.longestWait["api"] > test.apiWait || (got.canceled > 0) != test.cancels {
					t.Errorf("seed %d: got %+v", m.seed, got)
				}
			}
		})
	}
}

// The stopping node has to wait for the requests of its own clients, even if another node runs them.
func TestRelease_AdmitsLongRequestsDuringTheWithdrawal(t *testing.T) {
	for _, began := range []time.Duration{-14 * time.Second, -5 * time.Second} {
		m := model{grace: Never, deadline: 28 * time.Second, withdrawal: 4 * time.Second, loads: []load{
			{route: "report", first: began, work: 15 * time.Second},
			{route: "report", first: 100 * ms, work: 15 * time.Second},
			{route: "report", first: 3 * time.Second, work: 15 * time.Second},
		}}
		if got := m.run(t); got.longestWait["report"] > 0 || got.canceled > 0 {
			t.Errorf("with a request that began at %v: got %+v", began, got)
		}
	}
}

func TestRelease_BalancingWaitsBeforeItDisturbsAnything(t *testing.T) {
	m := model{
		loads: []load{{route: "report", work: 45 * time.Second}}, jobNeeds: tick,
		grace: 30 * time.Second, deadline: Never,
	}
	if got := m.run(t); got.canceled != 1 || got.jobStopped != 0 {
		t.Errorf("an urgent move: got %+v, want it to cancel the job first, and the request after its grace", got)
	}
	m.patient = true
	if got := m.run(t); got.canceled != 0 || got.jobStopped < m.grace {
		t.Errorf("a balancing move: got %+v, want it to keep the job for a grace period, and the request for two", got)
	}
}

// The model checks that no request is canceled early, and that none begins unobserved.
func TestRelease_EndsInTime(t *testing.T) {
	routes := []string{"a", "b", "c"}
	rapid.Check(t, func(t *rapid.T) {
		ticks := func(limit int) time.Duration {
			return tick * time.Duration(rapid.IntRange(0, limit).Draw(t, "ticks"))
		}
		draw := func() load {
			return load{
				partition: rapid.IntRange(0, 1).Draw(t, "partition"), route: rapid.SampledFrom(routes).Draw(t, "route"),
				first: ticks(200) - time.Second, interval: 10 * ticks(10), work: ticks(500),
			}
		}
		m := model{
			partitions: 2, grace: tick + ticks(300), deadline: Never, jobNeeds: ticks(100),
			patient: rapid.Bool().Draw(t, "patient"), seed: rapid.Uint64().Draw(t, "seed"),
		}
		if rapid.Bool().Draw(t, "stops") {
			m.deadline, m.withdrawal = ticks(500), ticks(500)
		}
		for range rapid.IntRange(0, 4).Draw(t, "loads") {
			l := draw()
			if rapid.Bool().Draw(t, "calls") {
				l.calls = new(draw())
			}
			m.loads = append(m.loads, l)
		}
		limit := min(time.Duration(2+len(routes))*m.grace, m.deadline) + m.jobNeeds + time.Second
		if got := m.run(t); got.took > limit {
			t.Fatalf("the release took %v, want at most %v", got.took, limit)
		}
	})
}
