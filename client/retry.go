package client

import (
	"math/rand/v2"
	"time"
)

const (
	// circuitFailureThreshold is the number of consecutive failures that opens a circuit breaker.
	circuitFailureThreshold = 3
	// minOpenDuration and maxOpenDuration bound how long a breaker stays open.
	// Each failed probe doubles the duration.
	minOpenDuration = 100 * time.Millisecond
	maxOpenDuration = 5 * time.Second
)

// circuitBreaker stops the client from waiting for an unresponsive node. After repeated failures
// it opens and rejects requests. Later it lets one request through as a probe, and closes if that
// succeeds. The zero value is a closed breaker. The caller supplies the time and the locking.
type circuitBreaker struct {
	failures     int           // consecutive failures
	openDuration time.Duration // the interval between probes; 0 while closed
	nextProbe    time.Duration // when the next probe is allowed
}

// allow reports whether a request may be sent now. If the request is a probe, allow postpones the
// next probe, so that only one request gets through.
func (b *circuitBreaker) allow(now time.Duration) bool {
	if b.openDuration == 0 {
		return true
	}
	if now < b.nextProbe {
		return false
	}
	b.nextProbe = now + b.openDuration
	return true
}

// record updates the breaker with the result of a request.
func (b *circuitBreaker) record(succeeded bool, now time.Duration) {
	if succeeded {
		*b = circuitBreaker{}
		return
	}
	b.failures++
	if b.failures >= circuitFailureThreshold {
		b.openDuration = min(max(2*b.openDuration, minOpenDuration), maxOpenDuration)
		b.nextProbe = now + b.openDuration
	}
}

// nextBackoff returns a random delay between 0.5 and 1.5 times *backoff. It then doubles *backoff,
// up to limit.
func nextBackoff(backoff *time.Duration, limit time.Duration) time.Duration {
	current := *backoff
	*backoff = min(2*current, limit)
	return current/2 + rand.N(current) //#nosec G404 -- jitter needs no cryptographic randomness
}

const (
	// retriesPerRequest is the number of retry tokens that each request earns.
	retriesPerRequest = 0.2
	// minRetriesPerSecond is the refill rate that does not depend on requests.
	minRetriesPerSecond = 50.0
	// maxRetryTokens is the initial and the maximum balance. It lets hundreds of concurrent
	// requests retry during a failover.
	maxRetryTokens = 1000.0
)

// retryBudget is a token bucket that limits retries, so that clients do not overload a slow
// cluster. It follows Finagle's RetryBudget. The caller supplies the time and the locking.
type retryBudget struct {
	tokens     float64
	refilledAt time.Duration
}

// deposit adds the tokens that a new request earns.
func (b *retryBudget) deposit() { b.tokens = min(b.tokens+retriesPerRequest, maxRetryTokens) }

// withdraw takes the token for one retry. It returns false if the budget is exhausted.
func (b *retryBudget) withdraw(now time.Duration) bool {
	b.tokens = min(b.tokens+minRetriesPerSecond*(now-b.refilledAt).Seconds(), maxRetryTokens)
	b.refilledAt = now
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}
