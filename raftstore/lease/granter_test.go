package lease

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// registeredNodes returns the nodes a, b, c and so on, with the given registrations.
func registeredNodes(registrations ...uint64) []Node {
	var out []Node
	for i, r := range registrations {
		out = append(out, Node{Incarnation: incarnationOf(i), Registration: r})
	}
	return out
}

// Nodes that respond immediately get a renewal in every round, even if their pong arrives before the
// quorum.
func TestGranter_RenewsEveryRound(t *testing.T) {
	t.Parallel()
	const d = 1500 * time.Millisecond
	voters := []string{uuidOf(0), uuidOf(1), uuidOf(2)}
	g := newGranter(3, d)
	g.SetNodes(registeredNodes(1, 2, 3, 4), "", 0)
	number := uint64(0)
	for round := range 20 {
		now := time.Duration(round) * d / roundsPerLease
		number++
		g.HandleRequest(incarnationOf(0), number, now)
		n, _ := g.StartRound(now)
		granted := make(map[Incarnation]bool)
		for _, i := range []int{3, 1, 2} {
			g.HandlePong(incarnationOf(i), 3, n, number, 0, now)
			for _, grant := range g.Confirm(voterState{Voters: voters, Self: uuidOf(0), OwnTerm: 3}, now) {
				granted[grant.To] = true
			}
		}
		if len(granted) != 4 {
			t.Fatalf("round %d granted %v, want all", round, granted)
		}
		for i, node := range registeredNodes(1, 2, 3, 4) {
			s := g.State(node, now)
			if s.Expired || !s.Renewing || (round > 0 && s.Remaining < d/2) {
				t.Errorf("round %d, node %d: state = %+v, want a renewed lease", round, i, s)
			}
		}
	}
}

func TestGranter_HigherTermDeposes(t *testing.T) {
	t.Parallel()
	g := newGranter(3, time.Second)
	g.SetNodes(registeredNodes(1, 2, 3), "", 0)
	g.HandleRequest(incarnationOf(0), 1, 0)
	n, _ := g.StartRound(0)
	g.HandlePong(incarnationOf(1), 4, n, 1, 0, 0)
	g.HandlePong(incarnationOf(2), 3, n, 1, 0, 0)
	voters := voterState{Voters: []string{uuidOf(0), uuidOf(1), uuidOf(2)}, Self: uuidOf(0), OwnTerm: 3}
	if grants := g.Confirm(voters, 0); grants != nil || !g.deposed {
		t.Errorf("granted %v after a higher term was seen", grants)
	}
}

func TestGranter_EndedIsFinalForRegistration(t *testing.T) {
	t.Parallel()
	const d = MaxDuration // The new leader assumes leases of this duration, although it grants shorter ones.
	g := newGranter(1, DefaultDuration)
	g.SetNodes(registeredNodes(1, 2), "", 0)
	if s := g.State(registeredNodes(1, 2)[1], expiryBound(d)-1); s.Expired || s.Remaining != 1 {
		t.Errorf("just before the expiry bound: state = %+v, want 1ns left", s)
	}
	if s := g.State(registeredNodes(1, 2)[1], expiryBound(d)); !s.Expired {
		t.Errorf("at the expiry bound: state = %+v, want ended", s)
	}
	g.HandlePong(incarnationOf(1), 1, 0, 9, 0, expiryBound(d))
	g.HandleRequest(incarnationOf(0), 1, expiryBound(d))
	g.StartRound(expiryBound(d))
	voters := voterState{Voters: []string{uuidOf(0)}, Self: uuidOf(0), OwnTerm: 1}
	for _, grant := range g.Confirm(voters, expiryBound(d)) {
		if grant.To == incarnationOf(1) {
			t.Error("granted a lease after reporting it as ended")
		}
	}
	// An unknown registration is never reported as ended.
	if s := g.State(Node{Incarnation: incarnationOf(1), Registration: 7}, 10*d); s.Expired {
		t.Errorf("unknown registration: state = %+v, want not ended", s)
	}
	g.SetNodes(registeredNodes(1, 7), "", 10*d)
	if s := g.State(Node{Incarnation: incarnationOf(1), Registration: 7}, 10*d); s.Expired {
		t.Errorf("new registration: state = %+v, want not ended", s)
	}
}

func TestFrame_RoundTrip(t *testing.T) {
	t.Parallel()
	var b []byte
	frames := []frame{
		{kind: frameHello, node: Incarnation{UUID: "uuid", Number: 7}},
		{kind: framePing, term: 1, round: 2, duration: MaxDuration},
		{kind: framePong, term: 1, round: 2, request: 3, duration: expiryBound(MaxDuration)},
		{kind: frameGrant, request: 4, registration: 5, duration: 6},
	}
	for _, f := range frames {
		b = f.append(b)
	}
	in := newFrameReader(bytes.NewReader(b))
	for _, want := range frames {
		if got, err := in.next(); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}

func FuzzFrames(f *testing.F) {
	f.Add(frame{kind: frameHello, node: Incarnation{UUID: "uuid", Number: 7}}.append(nil))
	f.Add(frame{kind: framePong, term: 1, round: 2, request: 3}.append(nil))
	f.Add(frame{kind: framePing, term: 1, round: 2}.append(frame{kind: frameGrant, request: 1}.append(nil)))
	f.Add(frame{kind: frameGrant, request: 1, registration: 2}.append(nil))
	f.Add(frame{kind: frameReport, term: 1, duration: MaxDuration}.append(nil))
	f.Add([]byte{0})
	f.Add([]byte{frameHello, wireVersion, 0, 0, 0, 0, 0, 0, 0, 0, 200})
	f.Fuzz(func(t *testing.T, b []byte) {
		fuzz.CheckAllocations(t, len(b), 64, func() {
			in := newFrameReader(bytes.NewReader(b))
			for {
				if _, err := in.next(); err != nil {
					return
				}
			}
		})
		in := newFrameReader(bytes.NewReader(b))
		for {
			got, err := in.next()
			if err != nil {
				return
			}
			if got.kind == frameHello && (got.node.UUID == "" || len(got.node.UUID) > maxUUID) {
				t.Fatalf("accepted a hello with an invalid UUID length: %+v", got)
			}
			again := newFrameReader(bytes.NewReader(got.append(nil)))
			if back, err := again.next(); err != nil || back != got {
				t.Fatalf("round trip of %+v = %+v, %v", got, back, err)
			}
		}
	})
}

func TestFrame_RejectsMalformed(t *testing.T) {
	t.Parallel()
	for _, b := range [][]byte{
		{0}, {9}, {frameHello, wireVersion + 1, 0, 0, 0, 0, 0, 0, 0, 1, 1, 'a'},
		{frameHello, wireVersion, 0, 0, 0, 0, 0, 0, 0, 1, 0}, frame{kind: framePong, duration: -1}.append(nil),
		frame{kind: framePong, duration: expiryBound(MaxDuration) + 1}.append(nil),
	} {
		in := newFrameReader(bytes.NewReader(b))
		if _, err := in.next(); !errors.Is(err, errMalformedFrame) {
			t.Errorf("decoding %v: got %v, want errMalformedFrame", b, err)
		}
	}
}

// A busy leader may need much longer than the grace period to reach all nodes.
func TestGranter_GraceLastsWhileOtherNodesFirstRespond(t *testing.T) {
	t.Parallel()
	const step = gracePeriod * 3 / 4
	for _, isElection := range []bool{true, false} {
		nodes := registeredNodes(1, 2, 3, 4, 5, 6)
		g := newGranter(3, DefaultDuration)
		if !isElection {
			g.SetNodes(nil, "", 0)
		}
		g.SetNodes(nodes, "", 0)
		round, _ := g.StartRound(0)
		var now time.Duration
		for i, n := range nodes[:5] {
			now += step
			if g.State(n, now).Expired {
				t.Fatalf("election %t: node %d has lost its lease before its turn", isElection, i)
			}
			g.HandlePong(n.Incarnation, 3, round, 1, 0, now)
		}

		// The last node has really failed. A node that joins later gains it no time.
		joiner := Node{Incarnation: incarnationOf(6), Registration: 7}
		g.SetNodes(append(nodes, joiner), "", now+step/2)
		g.HandlePong(joiner.Incarnation, 3, round, 1, 0, now+step)
		if !g.State(nodes[5], now+gracePeriod).Expired {
			t.Errorf("election %t: the failed node outlasts the grace period after its last peer", isElection)
		}
	}
}

// Node a leads, and a, b and c vote.
func TestGranter_EndsOnlyTheLeaseOfALateMinority(t *testing.T) {
	t.Parallel()
	const interval = MaxDuration / retriesPerLease
	for name, c := range map[string]struct {
		slow          string
		delay, rounds uint64 // the round trip of the slow nodes, and how long the history lasts, in rounds
		wantEnded     string
	}{
		"distant":       {"b", 3, 100, ""},
		"late":          {"b", 4, 30, "b"},
		"briefly late":  {"b", 4, 28, ""},
		"two are late":  {"bd", 4, 30, "bd"},
		"a late quorum": {"bc", 4, 100, ""},
		"most are late": {"cde", 4, 100, ""},
	} {
		g, nodes := newGranter(1, MaxDuration), registeredNodes(1, 2, 3, 4, 5)
		g.SetNodes(nodes, "", 0)
		var now time.Duration
		for range c.rounds {
			now += interval
			round, _ := g.StartRound(now)
			for _, n := range nodes[1:] {
				if !strings.Contains(c.slow, n.UUID) {
					g.HandlePong(n.Incarnation, 1, round, round, 0, now)
				} else if round > c.delay {
					g.HandlePong(n.Incarnation, 1, round-c.delay, round, 0, now)
				}
			}
			g.Confirm(voterState{Voters: []string{"a", "b", "c"}, Self: "a", OwnTerm: 1}, now)
		}
		ended := ""
		for _, n := range nodes[1:] {
			if g.State(n, now).Expired {
				ended += n.UUID
			}
		}
		if ended != c.wantEnded {
			t.Errorf("%s: the leases of %q have ended, want %q", name, ended, c.wantEnded)
		}
	}
}
