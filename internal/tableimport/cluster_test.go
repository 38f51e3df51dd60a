package tableimport_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/tableimport"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const token = "operator-0123456789abcdef0123456789abcdef"

type account struct {
	Cents int     `json:"cents"`
	Rate  float64 `json:"rate,omitempty"`
}

// bank is a cluster whose table has a default TTL of one hour.
type bank struct {
	*clustertest.Cluster[*replica.Table[account]]
	t *testing.T
	// wrap changes the Send of the next imports.
	wrap func(tableimport.Send) tableimport.Send
}

func withBank(t *testing.T, nodes int, test func(*testing.T, *bank)) {
	bubble.Test(t, func(t *testing.T) {
		declare := func(node *clusterkit.ClusterKit) *replica.Table[account] {
			return replica.New[account](node, "accounts", replica.Options{TTL: time.Hour})
		}
		withToken := func(_ int, o *clusterkit.Options) { o.Security.AuthToken = token }
		test(t, &bank{Cluster: clustertest.NewCluster(t, nodes, declare, withToken), t: t})
	})
}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

func newClient(t *testing.T, addr string, dial dialFunc) *adminclient.Batch {
	client := &adminclient.Batch{Client: adminclient.Client{Dial: dial}}
	client.LoadCredentials = func() (adminclient.Credentials, error) {
		return adminclient.Credentials{Token: token, TokenInClear: true}, nil
	}
	if err := client.Addr.UnmarshalText([]byte(addr)); err != nil {
		t.Fatal(err)
	}
	return client
}

// run imports through the first node, and returns the numbers of the left lines.
func (b *bank) run(input string, overwrite bool) (done tableimport.Progress, left []int, err error) {
	client := newClient(b.t, "10.0.0.1:8080", func(ctx context.Context, _, addr string) (net.Conn, error) {
		return b.Dial(ctx, addr)
	})
	send, err := tableimport.Connect(b.t.Context(), client, "tables/accounts", overwrite)
	if err != nil {
		b.t.Fatal(err)
	}
	if b.wrap != nil {
		send = b.wrap(send)
	}
	done, err = tableimport.Run(b.t.Context(), strings.NewReader(input), send,
		func(_ tableimport.Progress, lines []tableapi.LeftLine) error {
			for _, line := range lines {
				left = append(left, line.Line)
			}
			return nil
		})
	return done, left, err
}

// want imports, and compares the counts of imported and present lines, and the numbers of the left ones.
func (b *bank) want(input string, overwrite bool, want string) {
	b.t.Helper()
	done, left, err := b.run(input, overwrite)
	if got := fmt.Sprint(done.Imported, done.Present, left); err != nil || got != want {
		b.t.Errorf("got %s, %v, want %s", got, err, want)
	}
}

func (b *bank) wantCents(key string, want int) {
	b.t.Helper()
	if got, err := b.App(b.Running()[0]).Get(b.t.Context(), key); err != nil || got.Cents != want {
		b.t.Errorf("%s: got %+v, %v, want %d", key, got, err, want)
	}
}

func line(key string, cents int) string {
	return fmt.Sprintf(`{"key":%q,"value":{"cents":%d}}`+"\n", key, cents)
}

func lines(count int) string {
	var text strings.Builder
	for i := range count {
		text.WriteString(line(fmt.Sprint("k", i), i))
	}
	return text.String()
}

func TestImport_IsLikeOneLineAfterTheOther(t *testing.T) {
	withBank(t, 1, func(t *testing.T, b *bank) {
		for _, gap := range []int{0, 30_000} { // The second puts each line into a batch of its own.
			key, blank := fmt.Sprint(gap), strings.Repeat("\n", gap)
			input := strings.Join([]string{line(key, 1), line(key, 2), line(key, 1), line(key, 3)}, blank)
			left := []int{2 + gap, 4 + 3*gap}
			b.want(input, false, fmt.Sprint(1, 1, left))
			b.want(input, false, fmt.Sprint(0, 2, left))
			b.wantCents(key, 1)
			b.want(input, true, "4 0 []")
			b.wantCents(key, 3)

			done, _, err := b.run(line(key+"a", 1)+blank+`{"key":"x","value":{"cent":1}}`+"\n"+line("b", 1), false)
			if want := fmt.Sprintf("line %d: ", 2+gap); err == nil || !strings.HasPrefix(err.Error(), want) {
				t.Errorf("got %v, want an error in %s", err, want)
			}
			b.wantCents(key+"a", 1)
			if _, err := b.App(0).Get(t.Context(), "b"); !errors.Is(err, replica.ErrNotFound) || done.Imported != 1 {
				t.Errorf("got %+v and %v, want no import after the error", done, err)
			}
		}
	})
}

func TestImport_LeavesAValueThatAPutWouldRefuseToErase(t *testing.T) {
	withBank(t, 1, func(t *testing.T, b *bank) {
		if err := b.App(0).Set(t.Context(), "k1", account{Cents: 7, Rate: math.NaN()}); err != nil {
			t.Fatal(err)
		}
		b.want(lines(3), true, "2 0 [2]")
		b.wantCents("k1", 7)
	})
}

func TestImport_KeepsTTLs(t *testing.T) {
	withBank(t, 1, func(t *testing.T, b *bank) {
		cases := []struct {
			fields          string
			first, renewsTo time.Duration
		}{
			{``, time.Hour, time.Hour},
			{`,"ttl":null`, time.Hour, time.Hour},
			{`,"ttl":"0"`, 0, 0},
			{`,"ttl":"5m"`, 5 * time.Minute, 5 * time.Minute},
			{`,"revision":"9"`, 0, 0},
			{`,"revision":"9","ttl":"5m"`, 5 * time.Minute, time.Hour},
			{`,"revision":"9","ttl":"2h"`, 2 * time.Hour, 2 * time.Hour},
		}
		for _, tc := range cases {
			b.want(fmt.Sprintf(`{"key":"a","value":{}%s}`, tc.fields), true, "1 0 []")
			for _, want := range []time.Duration{tc.first, tc.renewsTo} {
				entry, err := b.App(0).GetEntry(t.Context(), "a")
				if err != nil || entry.TTL.Round(time.Minute) != want {
					t.Errorf("%s: got %v, %v, want %v", tc.fields, entry.TTL, err, want)
				}
				b.increment("a")
			}
		}
	})
}

func (b *bank) increment(key string) {
	_, err := b.App(0).Update(b.t.Context(), key, func(a *account, _ *replica.KeyState) error {
		a.Cents++
		return nil
	})
	if err != nil {
		b.t.Error(err)
	}
}

func TestImport_NeverChangesAKeyThatTheApplicationCreatesConcurrently(t *testing.T) {
	withBank(t, 3, func(t *testing.T, b *bank) {
		const keys = 600
		b.Delay(1, time.Millisecond)
		b.Delay(2, time.Millisecond)
		var created [keys]bool
		var writers sync.WaitGroup
		b.wrap = func(send tableimport.Send) tableimport.Send {
			for i := range keys {
				writers.Go(func() {
					time.Sleep(time.Duration(i) * 20 * time.Microsecond)
					err := b.App(i%3).Set(t.Context(), fmt.Sprint("k", i), account{Cents: -1}, replica.IfAbsent())
					created[i] = err == nil
				})
			}
			return send
		}
		done, left, err := b.run(lines(keys), false)
		writers.Wait()
		var wantLeft []int
		for i := range keys {
			if created[i] {
				wantLeft = append(wantLeft, i+1)
				b.wantCents(fmt.Sprint("k", i), -1)
			} else {
				b.wantCents(fmt.Sprint("k", i), i)
			}
		}
		if err != nil || fmt.Sprint(left) != fmt.Sprint(wantLeft) || done.Imported == 0 || done.Left == 0 {
			t.Errorf("got %+v, %v, and the left lines %v, want %v", done, err, left, wantLeft)
		}
	})
}

func TestImport_OverwritesABusyKey(t *testing.T) {
	withBank(t, 3, func(t *testing.T, b *bank) {
		b.Delay(1, time.Millisecond)
		b.Delay(2, time.Millisecond)
		b.increment("k0")
		var writer sync.WaitGroup
		writer.Go(func() {
			for range 200 {
				b.increment("k0")
			}
		})
		b.want(line("k0", 1_000_000), true, "1 0 []")
		writer.Wait()
		if got, err := b.App(0).Get(t.Context(), "k0"); err != nil || got.Cents <= 1_000_000 {
			t.Errorf("got %+v, %v, want increments of the imported value", got, err)
		}
	})
}

func TestImport_SurvivesTheLossOfItsNode(t *testing.T) {
	withBank(t, 3, func(t *testing.T, b *bank) {
		const keys = 2000
		b.Delay(0, 5*time.Millisecond)
		var killer sync.WaitGroup
		b.wrap = func(send tableimport.Send) tableimport.Send {
			killer.Go(func() {
				for range b.App(1).Watch(t.Context(), "k0") { // The kill follows the write, and precedes the response.
					if _, err := b.App(1).Get(t.Context(), "k0"); err == nil {
						b.Kill(0)
						return
					}
				}
			})
			return send
		}
		done, left, err := b.run(lines(keys), false)
		killer.Wait()
		if err != nil || len(left) > 0 || done.Present == 0 || done.Imported+done.Present != keys {
			t.Errorf("got %+v, %v, and the left lines %v, want a repetition without a conflict", done, err, left)
		}
		for i := range keys {
			b.wantCents(fmt.Sprint("k", i), i)
		}
	})
}

// A node of release 0.1.0 passes the path to its application, which may accept anything.
func TestConnect_RefusesAnOldNodeBeforeItSendsData(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			t.Errorf("the application has got %s %s", r.Method, r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte("{}"))
	}))
	defer node.Close()
	_, err := tableimport.Connect(t.Context(), newClient(t, node.URL, new(net.Dialer).DialContext), "tables/a", false)
	if !errors.Is(err, version.ErrIncompatible) {
		t.Errorf("got %v, want ErrIncompatible", err)
	}
}
