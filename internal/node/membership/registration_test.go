package membership

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestRegistrar_Next(t *testing.T) {
	for _, tc := range []struct {
		name        string
		observation RegistrationObservation
		hasLease    bool
		want        RegistrationAction
	}{
		{"not registered", RegistrationObservation{}, true, RegistrationSubmit},
		{"registered", RegistrationObservation{Registered: true}, true, RegistrationIdle},
		{"registered without a lease", RegistrationObservation{Registered: true}, false, RegistrationSubmit},
		{"registers first", RegistrationObservation{PositionsRequested: true}, true, RegistrationSubmit},
		{"positions requested", RegistrationObservation{Registered: true, PositionsRequested: true}, true,
			RegistrationReportPositions},
	} {
		var r Registrar
		r.HandleLeaseCheck(tc.hasLease)
		if got := r.Next(tc.observation); got != tc.want {
			t.Errorf("%s: got action %d, want %d", tc.name, got, tc.want)
		}
	}
}

func TestRegistrar_FailedLeaseCheckCausesOneAttempt(t *testing.T) {
	var r Registrar
	r.HandleLeaseCheck(false)
	r.HandleAttempt(Attempt{Err: topology.ErrUnavailable})
	if got := r.Next(RegistrationObservation{Registered: true}); got != RegistrationIdle {
		t.Errorf("got action %d, want RegistrationIdle", got)
	}
}

func TestRegistrar_HandleAttempt(t *testing.T) {
	const late = time.Minute
	for _, tc := range []struct {
		name    string
		attempt Attempt
		want    AttemptVerdict
	}{
		{"success", Attempt{Started: late, Finished: late}, AttemptContinue},
		{"invalid record", Attempt{Err: topology.ErrInvalid}, AttemptRefused},
		{"early conflict", Attempt{Err: topology.ErrConflict}, AttemptContinue},
		{"early conflict with a slow response", Attempt{Finished: late, Err: topology.ErrConflict}, AttemptWarn},
		{"first conflict, late", Attempt{Started: late, Finished: late, Err: topology.ErrConflict}, AttemptWarn},
		{"early failure", Attempt{Finished: JoinWarningDelay, Err: topology.ErrUnavailable}, AttemptContinue},
		{"late failure", Attempt{Finished: late, Err: topology.ErrUnavailable}, AttemptWarn},
		{"lost quorum", Attempt{Finished: late, Err: topology.ErrUnavailable, QuorumLost: true}, AttemptContinue},
	} {
		var r Registrar
		if got := r.HandleAttempt(tc.attempt); got != tc.want {
			t.Errorf("%s: got verdict %d, want %d", tc.name, got, tc.want)
		}
	}
}

func TestRegistrar_WarningDelayRestarts(t *testing.T) {
	const now = time.Minute
	for name, restart := range map[string]func(*Registrar){
		"after being registered": func(r *Registrar) { r.Next(RegistrationObservation{Now: now, Registered: true}) },
		"after a lost quorum": func(r *Registrar) {
			r.HandleAttempt(Attempt{Finished: now, Err: topology.ErrUnavailable, QuorumLost: true})
		},
	} {
		var r Registrar
		restart(&r)
		got := r.HandleAttempt(Attempt{Finished: now + time.Second, Err: topology.ErrUnavailable})
		if got != AttemptContinue {
			t.Errorf("%s: got verdict %d, want AttemptContinue", name, got)
		}
	}
}

func TestRegistrar_OnlyLastingConflictIsFinal(t *testing.T) {
	var r Registrar
	for _, step := range []struct {
		at      time.Duration
		err     error
		refused bool
	}{
		{time.Minute, topology.ErrConflict, false},
		{time.Minute + time.Second, topology.ErrUnavailable, false},
		{2 * time.Minute, topology.ErrConflict, false},
		{2*time.Minute + RegistrationTimeout, topology.ErrConflict, false},
		{2*time.Minute + RegistrationTimeout + 1, topology.ErrConflict, true},
	} {
		verdict := r.HandleAttempt(Attempt{Started: step.at, Finished: step.at, Err: step.err})
		if got := verdict == AttemptRefused; got != step.refused {
			t.Errorf("%v at %v: refused = %t, want %t", step.err, step.at, got, step.refused)
		}
	}
}

func TestRegistrar_WaitsLongerForABusyLeader(t *testing.T) {
	var r Registrar
	for i, step := range []struct {
		err  error
		want time.Duration
	}{
		{topology.ErrUnavailable, 2 * time.Second},
		{topology.ErrUnknown, 4 * time.Second},
		{topology.ErrUnknown, 8 * time.Second},
		{topology.ErrUnknown, 8 * time.Second},
		{nil, 2 * time.Second},
	} {
		r.HandleAttempt(Attempt{Err: step.err})
		if got := r.Timeout(); got != step.want {
			t.Errorf("after attempt %d (%v): got %v, want %v", i+1, step.err, got, step.want)
		}
	}
}
