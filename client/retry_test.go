package client

import (
	"testing"
	"time"
)

func TestCircuitBreaker_OpensProbesAndCloses(t *testing.T) {
	t.Parallel()
	var breaker circuitBreaker
	now := time.Duration(0)
	for range circuitFailureThreshold {
		if !breaker.allow(now) {
			t.Fatal("the breaker opened before the failure threshold")
		}
		breaker.record(false, now)
	}
	if breaker.allow(now) || breaker.allow(now+minOpenDuration-1) {
		t.Error("the open breaker allowed a request")
	}
	now += minOpenDuration
	if !breaker.allow(now) || breaker.allow(now) {
		t.Error("want exactly one probe after the open duration")
	}
	breaker.record(false, now)
	if breaker.allow(now + minOpenDuration) {
		t.Error("a failed probe did not double the open duration")
	}
	for range 20 {
		now = breaker.nextProbe
		breaker.allow(now)
		breaker.record(false, now)
	}
	if breaker.openDuration != maxOpenDuration {
		t.Errorf("got open duration %v, want %v", breaker.openDuration, maxOpenDuration)
	}
	breaker.record(true, now)
	if !breaker.allow(now) || breaker.failures != 0 {
		t.Error("a success did not close the breaker")
	}
}

func TestRetryBudget_LimitsRetries(t *testing.T) {
	t.Parallel()
	var budget retryBudget
	granted := 0
	for range 1000 {
		budget.deposit()
	}
	for budget.withdraw(0) {
		granted++
	}
	if granted < 199 || granted > 201 {
		t.Errorf("1000 requests granted %d retries, want about 200", granted)
	}
	granted = 0
	for budget.withdraw(time.Second) {
		granted++
	}
	if granted < minRetriesPerSecond-1 || granted > minRetriesPerSecond+1 {
		t.Errorf("an idle second granted %d retries, want %v", granted, minRetriesPerSecond)
	}
	budget.withdraw(1 << 60) // Decades of idle time must not overfill the bucket.
	if budget.tokens > maxRetryTokens {
		t.Errorf("got %v tokens, want at most %v", budget.tokens, maxRetryTokens)
	}
}
