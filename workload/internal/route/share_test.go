package route

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestShares_LeaveConnectionsForOtherClients(t *testing.T) {
	s := newShares(800)
	var releases []func()
	upgrade := func(host int) (admitted int) {
		for port := range 1000 {
			release, err := s.admit(&http.Request{
				ProtoMajor: 1, Header: http.Header{"Upgrade": {"websocket"}},
				RemoteAddr: fmt.Sprintf("192.0.2.%d:%d", host, port),
			})
			if err == nil {
				releases = append(releases, release)
				admitted++
			}
		}
		return admitted
	}
	if first, second := upgrade(0), upgrade(1); first != 600 || second != modestUpgrades {
		t.Errorf("two clients got %d and %d connections, want 600 and %d", first, second, modestUpgrades)
	}
	for host := range 50 {
		upgrade(host)
	}
	if len(releases) != 700 {
		t.Errorf("upgrades have %d of 800 connections, want 700", len(releases))
	}
	for _, release := range releases {
		release()
	}
	if s.upgraded != 0 || len(s.upgrades) != 0 {
		t.Errorf("%d upgrades remain: %v", s.upgraded, s.upgrades)
	}
}

func TestShares_LimitAbandonedCallsForEachClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newShares(800)
		ctx, giveUp := context.WithCancel(t.Context())
		call := func(client string) (func(), error) {
			return s.admit((&http.Request{ProtoMajor: 2, RemoteAddr: client}).WithContext(ctx))
		}
		var releases []func()
		for range maxAbandonedCalls + 1 {
			release, err := call("impatient")
			if err != nil {
				t.Fatalf("calls for which the client waits are limited: %v", err)
			}
			releases = append(releases, release)
		}
		giveUp()
		synctest.Wait()
		if _, err := call("impatient"); err != errTooManyAbandoned {
			t.Errorf("got %v, want %v", err, errTooManyAbandoned)
		}
		release, err := call("other")
		if err != nil {
			t.Fatalf("another client is refused: %v", err)
		}
		for _, release := range append(releases, release) {
			release()
		}
		synctest.Wait()
		if len(s.abandoned) != 0 {
			t.Errorf("counts remain: %v", s.abandoned)
		}
	})
}

func TestTransports_BoundTheConnectionsOfOrdinaryRequests(t *testing.T) {
	set := newTransports(800, nil)
	used := make(map[*transport]int)
	for range 1025 {
		used[set.acquire(&http.Request{ProtoMajor: 1})]++
	}
	if used[set.http1] != 25 || len(set.http2) != 10 {
		t.Errorf("1,025 requests use %d HTTP/1.1 and %d HTTP/2 connections, want 25 and 10",
			used[set.http1], len(set.http2))
	}
	set.http1.release()
	if set.acquire(&http.Request{ProtoMajor: 1}) != set.http1 {
		t.Error("a request does not use the free HTTP/1.1 connection")
	}
}
