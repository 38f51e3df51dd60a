package membership

import (
	"slices"
	"testing"
)

func TestShutdown_Next(t *testing.T) {
	for _, tc := range []struct {
		name                                string
		peersAtStart, peersLater, announced bool
		want                                []ShutdownAction
	}{
		{name: "single node", want: []ShutdownAction{ShutdownAwaitWithdrawal, ShutdownEndWork, ShutdownStopHooks}},
		{name: "healthy cluster", peersAtStart: true, peersLater: true, announced: true, want: []ShutdownAction{
			ShutdownAnnounce, ShutdownHandOver, ShutdownAwaitWithdrawal, ShutdownEndWork,
			ShutdownReleaseLease, ShutdownStopHooks,
			ShutdownReleaseLease, ShutdownReportDown,
		}},
		{name: "announcement fails", peersAtStart: true, peersLater: true, want: []ShutdownAction{
			ShutdownAnnounce, ShutdownAwaitWithdrawal, ShutdownEndWork,
			ShutdownReleaseLease, ShutdownStopHooks,
			ShutdownReleaseLease, ShutdownReportDown,
		}},
		{name: "peer joins during shutdown", peersLater: true, want: []ShutdownAction{
			ShutdownAwaitWithdrawal, ShutdownEndWork,
			ShutdownStopHooks, ShutdownReleaseLease, ShutdownReportDown,
		}},
		{name: "last peer stops first", peersAtStart: true, announced: true, want: []ShutdownAction{
			ShutdownAnnounce, ShutdownHandOver, ShutdownAwaitWithdrawal, ShutdownEndWork,
			ShutdownReleaseLease, ShutdownStopHooks,
		}},
	} {
		var s Shutdown
		got := []ShutdownAction{s.Next(ShutdownObservation{HasPeers: tc.peersAtStart})}
		want := slices.Concat(tc.want, []ShutdownAction{ShutdownDone, ShutdownDone})
		for len(got) < len(want) {
			got = append(got, s.Next(ShutdownObservation{HasPeers: tc.peersLater, Announced: tc.announced}))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got actions %v, want %v", tc.name, got, want)
		}
	}
}
