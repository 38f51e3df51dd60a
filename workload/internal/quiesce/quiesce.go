// Package quiesce decides how the owner of a partition reaches a moment at which none of its jobs and requests runs.
// A planned move needs that moment, because two nodes must not work on one key. The package is not public API.
//
// The simple way is to hold back new requests, and to wait for those in flight. That fails in two cases. One report
// of 15 s would delay all other requests by 15 s. And a handler that calls another route would wait for a request that
// is being held back, which waits for the handler. The owner cannot recognize such a call, because it arrives like any
// other, often through a load balancer. A Release therefore makes attempts, and gives up those that take too long:
//
//  1. It admits everything, and waits for the requests in flight. That shows how long they take, say 400 ms.
//  2. It holds back new requests. Those in flight should now end within 400 ms, and it allows 700 ms.
//  3. If one remains, it is either unusually long or waits for a request that is held back. Admitting requests again is
//     right in both cases, so the Release returns to step 1.
//
// Two details make a later attempt succeed. An attempt begins with the route that was slowest, and holds back the other
// routes only after that one is idle; a caller is always slower than the route that it calls. And retries begin after a
// random delay, so that two partitions whose handlers call each other take turns.
//
// # Limits
//
// The Release stops waiting for a request whose grace period is over. Once it has itself lasted for a grace period, it
// gives up no more attempts. It therefore ends after two grace periods for each route, besides the time of the jobs.
//
// A stopping node also has a deadline. A route is late once there may be no time for another attempt, and the Release
// then holds it back regardless of the attempts. But while one more request would end in time, it still admits a late
// route on which the stop itself may depend:
//
//   - A slower route has a request in flight, which may be calling this one.
//   - Load balancers still use the node. It has to wait for their requests wherever those run, so a report of 15 s that
//     it held back for 15 s would cost it 30 s.
//
// The package is pure. Times are relative to the start of the Release.
package quiesce

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

const (
	// Never is a deadline or a grace period that does not end. The sum of several such values does not overflow.
	Never = 50 * 365 * 24 * time.Hour

	// slack is what an attempt allows for scheduling and the network, in addition to the duration of the requests.
	slack = 200 * time.Millisecond
	// readmissionTime is how long the requests that were held back need to notice that they may begin.
	readmissionTime = 20 * time.Millisecond
	// unknownLengthFactor estimates the duration of a request that has not ended as a multiple of its age. With 6, a
	// route admits requests for at most a seventh of the time until the deadline, and they get the other six.
	unknownLengthFactor = 6
)

// Request is a request that the partition has admitted.
type Request struct {
	Route string
	// Began is negative if the request is older than the Release.
	Began time.Duration
	// Grace is how long the request may continue after both it and the Release have begun.
	Grace time.Duration
	// Ended is true in the first observation after the request has ended. Later observations omit the request.
	Ended bool
}

// isBrief reports whether any attempt outlasts the grace period, as it does for a stream. The age of such a request
// says nothing about how long an attempt needs.
func (q Request) isBrief() bool { return q.Grace <= slack }

// Observation is the input of Release.Next.
type Observation struct {
	Now      time.Duration
	Requests []Request
	// HasJobs is true until each job has returned, or has outlasted its grace period since its cancellation.
	HasJobs bool
	// Patient is true if the move only balances. The jobs then keep running during the first wait, and the grace period
	// of a request begins only after that wait has lasted as long.
	Patient bool
	// Deadline is when the grace period of all requests ends at the latest, or Never.
	Deadline time.Duration
	// Withdrawal is the time until which load balancers send requests to the stopping node.
	Withdrawal time.Duration
	// Random is uniformly distributed in [0, 1).
	Random float64
}

// isPending reports whether the Release has to wait for q.
func (o Observation) isPending(q Request) bool {
	graceBegins := max(q.Began, 0)
	if o.Patient {
		graceBegins = max(q.Began, q.Grace)
	}
	return !q.Ended && o.Now < min(graceBegins+q.Grace, o.Deadline)
}

// Routes is a set of routes. The zero value is empty.
type Routes struct {
	All   bool
	Names []string
}

// Contains reports whether the set has the route.
func (s Routes) Contains(route string) bool { return s.All || slices.Contains(s.Names, route) }

// Decision is the result of Release.Next.
type Decision struct {
	// CancelJobs stays true once it is true.
	CancelJobs bool
	// HeldBack has the routes whose new requests must wait.
	HeldBack Routes
	// Done means that the owner cancels the requests that remain, and hands the partition over. All routes are held
	// back, and were so in the previous decision, so no request has begun unobserved.
	Done bool
}

// Release ends the work of one partition for one move. Create it with New.
type Release struct {
	// longest has, for each route, the longest time that one of its requests has needed.
	longest map[string]time.Duration
	// order lists routes in the order in which an attempt holds them back. The other routes follow together.
	order []string
	// late has the routes for which the deadline is too near for another attempt.
	late Routes

	// attempt is nil while the Release admits requests.
	attempt *attempt
	// readmittedAt is when the last attempt failed. A request may have been blocked until then, so its age restarts.
	readmittedAt time.Duration
	retryAt      time.Duration

	jobsCanceled bool
	// jobTime is how long the Release has waited for canceled jobs, and observedAt is the previous Observation.Now.
	jobTime, observedAt time.Duration
}

// attempt is one attempt to reach a moment without requests.
type attempt struct {
	// stage is how many routes of Release.order are held back. A higher value means all routes.
	stage      int
	stageBegan time.Duration
}

// New returns a Release that admits all requests.
func New() *Release {
	return &Release{longest: make(map[string]time.Duration), readmittedAt: -Never}
}

// Next returns what the owner must do now. The owner applies each decision before it makes the next observation. It
// observes every few milliseconds, until the decision is Done. Next does not retain o.Requests.
func (r *Release) Next(o Observation) Decision {
	pending := r.observe(o)
	r.findLateRoutes(o, pending)
	done := false
	if r.attempt == nil {
		r.awaitChance(o, pending)
	} else {
		done = r.continueAttempt(o, pending)
	}
	held := r.heldByAttempt()
	isNeeded := func(route string) bool { return r.isNeeded(o, pending, route) }
	late := slices.DeleteFunc(slices.Clone(r.late.Names), isNeeded)
	held = Routes{All: held.All || r.late.All, Names: slices.Concat(held.Names, late)}
	return Decision{CancelJobs: r.jobsCanceled, HeldBack: held, Done: done}
}

// observe records the durations of the requests that have ended, and returns the pending ones.
func (r *Release) observe(o Observation) (pending []Request) {
	if r.jobsCanceled && o.HasJobs {
		r.jobTime += o.Now - r.observedAt
	}
	r.observedAt = o.Now
	for _, q := range o.Requests {
		if q.Ended && !q.isBrief() {
			r.longest[q.Route] = max(r.longest[q.Route], r.age(o, q))
		}
		if o.isPending(q) {
			pending = append(pending, q)
		}
	}
	return pending
}

func (r *Release) age(o Observation, q Request) time.Duration {
	return o.Now - max(q.Began, r.readmittedAt)
}

// timeAllowed returns how long an attempt waits for the requests of a route.
func (r *Release) timeAllowed(route string) time.Duration { return withMargin(r.longest[route]) }

func withMargin(d time.Duration) time.Duration { return d + d/4 + slack }

// findLateRoutes adds the routes to r.late whose next request might not end before the deadline.
func (r *Release) findLateRoutes(o Observation, pending []Request) {
	remaining := o.Deadline - o.Now
	r.late.All = r.late.All || remaining <= 2*slack
	if o.Now < slack {
		return // The other nodes may not know of the move yet, and cannot take back the requests that they send.
	}
	for _, q := range pending {
		if q.isBrief() || r.late.Contains(q.Route) {
			continue
		}
		needed := 2 * r.timeAllowed(q.Route)
		// While its route is held back, a request may be old only because it is blocked.
		if age := r.age(o, q); age > r.longest[q.Route] && !r.heldByAttempt().Contains(q.Route) {
			needed = max(needed, unknownLengthFactor*age)
		}
		if remaining <= needed {
			r.late.Names = append(r.late.Names, q.Route)
		}
	}
}

// isNeeded reports whether the Release admits a late route, because the stop may depend on it.
func (r *Release) isNeeded(o Observation, pending []Request, route string) bool {
	own, slowest := r.longest[route], time.Duration(0)
	for _, q := range pending {
		switch {
		case q.isBrief():
		case q.Route == route:
			own = max(own, r.age(o, q))
		default:
			slowest = max(slowest, r.longest[q.Route], r.age(o, q))
		}
	}
	// A request that has not ended may take much longer than its age, so a caller waits until the duration is known.
	mayHaveCaller := slowest > own && own <= r.timeAllowed(route)
	return (mayHaveCaller || o.Now < o.Withdrawal) && o.Now+withMargin(own) < o.Deadline
}

// mayKeepAdmitting reports whether the Release may still admit requests in order to wait for the pending ones.
func (r *Release) mayKeepAdmitting(o Observation, pending []Request) bool {
	return slices.ContainsFunc(pending, func(q Request) bool { return o.Now-r.jobTime < q.Grace })
}

// awaitChance begins an attempt once the jobs and the requests that were in flight have ended.
func (r *Release) awaitChance(o Observation, pending []Request) {
	awaitedUntil := max(0, r.readmittedAt+readmissionTime)
	awaited := slices.DeleteFunc(slices.Clone(pending), func(q Request) bool {
		return q.isBrief() || q.Began > awaitedUntil
	})
	// An attempt would hold back the late routes too. But with nothing in flight, it succeeds immediately.
	isTooEarly := o.Now < r.retryAt || (o.Now < o.Withdrawal && len(r.late.Names) > 0)
	mustWait := r.mayKeepAdmitting(o, awaited) || (isTooEarly && len(pending) > 0)
	r.jobsCanceled = r.jobsCanceled || !mustWait || !o.Patient
	if mustWait || o.HasJobs {
		return
	}
	r.attempt = &attempt{stage: 1, stageBegan: o.Now}
	if len(r.order) == 0 {
		r.order = r.slowestRoute(o, pending)
	}
}

// slowestRoute returns the name of the route whose requests take longest, or nothing if it has seen no request.
func (r *Release) slowestRoute(o Observation, pending []Request) []string {
	durations := maps.Clone(r.longest)
	for _, q := range pending {
		if !q.isBrief() {
			durations[q.Route] = max(durations[q.Route], r.age(o, q))
		}
	}
	routes := slices.SortedFunc(maps.Keys(durations), func(a, b string) int {
		return cmp.Or(cmp.Compare(durations[b], durations[a]), cmp.Compare(a, b))
	})
	return routes[:min(len(routes), 1)]
}

// continueAttempt advances the attempt or gives it up. It reports whether the attempt has succeeded.
func (r *Release) continueAttempt(o Observation, pending []Request) (succeeded bool) {
	held := r.heldByAttempt()
	remaining := slices.DeleteFunc(pending, func(q Request) bool { return !held.Contains(q.Route) })
	if len(remaining) == 0 {
		*r.attempt = attempt{stage: r.attempt.stage + 1, stageBegan: o.Now}
		return held.All
	}
	overdue := slices.DeleteFunc(remaining, func(q Request) bool {
		return q.isBrief() || o.Now-r.attempt.stageBegan <= r.timeAllowed(q.Route)
	})
	if r.mayKeepAdmitting(o, overdue) {
		r.giveUpAttempt(o, oldest(overdue).Route)
	}
	return false
}

// giveUpAttempt admits requests again, because one of the given route is overdue.
func (r *Release) giveUpAttempt(o Observation, route string) {
	others := slices.DeleteFunc(r.order, func(other string) bool { return other == route })
	r.order = slices.Insert(others, 0, route)
	r.attempt = nil
	r.readmittedAt = o.Now
	// The requests that were held back begin together, so the delay starts when they should have ended.
	delay := r.longest[route] + time.Duration(o.Random*float64(2*r.timeAllowed(route)))
	r.retryAt = o.Now + readmissionTime + delay
}

// heldByAttempt returns the routes that the current attempt holds back.
func (r *Release) heldByAttempt() Routes {
	switch {
	case r.attempt == nil:
		return Routes{}
	case r.attempt.stage > len(r.order):
		return Routes{All: true}
	}
	return Routes{Names: r.order[:r.attempt.stage]}
}

// oldest returns the request that began first. A caller begins before the request that it sends.
func oldest(requests []Request) Request {
	return slices.MinFunc(requests, func(a, b Request) int { return cmp.Compare(a.Began, b.Began) })
}
