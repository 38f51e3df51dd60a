package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

func TestSignUp_LeavesNoAddressWithoutAnAccount(t *testing.T) {
	forEachFault(t, func(w *world, f fault) {
		statuses := make([]int, sweepSize)
		w.sweep(f, func(ctx context.Context, i int) {
			statuses[i] = w.call(ctx, i, signUpRequest(emailOf(i), "up", token), "").Code
		})
		w.expectInterruptions(statuses)
		w.checkTables()

		// Whatever has become of a request, its repetition gets an account that works.
		inParallel(sweepSize, func(i int) {
			if statuses[i] == 200 {
				w.expect(signUpRequest(emailOf(i), "up", "other"+token), "", 409, nil)
			}
			w.expect(fmt.Sprintf("GET /accounts/%s/failures", w.signUp(emailOf(i), "up")), "", 200, nil)
		})
		if accounts := len(w.checkTables().accounts); accounts != sweepSize {
			w.t.Errorf("there are %d accounts, want %d", accounts, sweepSize)
		}
	})
}

func TestSignUp_GivesAnAddressToOneOfManyRivals(t *testing.T) {
	t.Parallel()
	runWorld(t, newService, func(w *world) {
		for _, name := range []string{"ann", "{ann}", "}a/b{", "{}"} {
			email := name + "@example.com"
			spellings := []string{email, strings.ToUpper(email), "Ann <" + email + ">"}
			statuses := make([]int, 9)
			inParallel(len(statuses), func(i int) {
				request := signUpRequest(spellings[i/3], "up", fmt.Sprint(token, i))
				statuses[i] = w.call(w.t.Context(), i, request, "").Code
			})
			if slices.Sort(statuses); statuses[0] != 200 || statuses[1] != 409 || statuses[8] != 409 {
				w.t.Errorf("%s: the statuses are %v, want one 200, and otherwise 409", name, statuses)
			}
		}
		w.checkTables()
	})
}

func TestRoutes_RefuseBadInput(t *testing.T) {
	t.Parallel()
	runWorld(t, newService, func(w *world) {
		id, other := w.signUp(emailOf(1), "slow"), w.signUp(emailOf(2), "up")
		w.publish(id, "a")
		account := "/accounts/" + string(id)
		for _, test := range []struct {
			request, body string
			status        int
		}{
			{signUpRequest("ann", "up", token), "", 400},
			{signUpRequest(strings.Repeat("a", 250)+"@example.com", "up", token), "", 400},
			{signUpRequest(emailOf(3), "", token), "", 400},
			{signUpRequest(emailOf(3), strings.Repeat("a", 2048), token), "", 400},
			{signUpRequest(emailOf(3), "up", "short"), "", 400},
			{"POST /accounts?email=a@example.com&url=ftp://example.com&token=" + token, "", 400},
			{"PUT " + account + "/events/a", "{}", 409},
			{"PUT " + account + "/events/b%0A", "{}", 400},
			{"PUT " + account + "/events/b", "{", 400},
			{"PUT " + account + "/events/b", strings.Repeat("1", maxBodyBytes+1), 400},
			{"GET " + account + "/events/b", "", 404},
			{"GET " + account + "/failures?after=a", "", 400},
			{"GET " + account + "/failures?after=" + other.key(""), "", 400},
			{"GET /accounts/" + id.tag() + "/failures", "", 404}, // Anyone can compute the tag.
			{"GET /accounts/" + id.tag() + "-/failures", "", 404},
			{"DELETE /accounts/%7D", "", 404},
		} {
			w.expect(test.request, test.body, test.status, nil)
		}
		w.checkTables()
	})
}

func TestPublish_DeliversEveryStoredEvent(t *testing.T) {
	forEachFault(t, func(w *world, f fault) {
		ids := make([]accountID, sweepSize)
		inParallel(sweepSize, func(i int) { ids[i] = w.signUp(emailOf(i), "up") })
		statuses := make([]int, sweepSize)
		w.sweep(f, func(ctx context.Context, i int) {
			request, body := publishRequest(ids[i], fmt.Sprint(i))
			statuses[i] = w.call(ctx, i, request, body).Code
		})
		w.expectInterruptions(statuses)
		s := w.checkTables()
		for i, id := range ids {
			d, isStored := s.deliveries[id.key(fmt.Sprint(i))]
			arrivals := s.received[fmt.Sprint(i)]
			if isStored != (arrivals > 0) || (statuses[i] == 200 && d.Status != "delivered") {
				w.t.Errorf("event %d got %d, has arrived %d times, and is %+v", i, statuses[i], arrivals, d)
			}
		}
	})
}

// The fault strikes the last attempts, which change three tables.
func TestRecord_IndexesEachFailureOnce(t *testing.T) {
	forEachFault(t, func(w *world, f fault) {
		tasks := make([]task, sweepSize)
		inParallel(sweepSize, func(i int) {
			tasks[i] = task{Account: w.signUp(emailOf(i), "down"), Event: "a", Due: time.Now().Add(5 * time.Second)}
			w.store(tasks[i], maxAttempts-1)
		})
		// Each call has a rival, like one whose commit is still on its way when Reconcile tries again.
		w.sweep(f, func(ctx context.Context, i int) {
			inParallel(2, func(rival int) { _ = w.App((i+rival)%3).record(ctx, tasks[i], errors.New("refused")) })
		})
		deliveries := w.checkTables().deliveries
		for _, t := range tasks {
			if d := deliveries[t.Account.key(t.Event)]; d.Status != "failed" || d.Attempts != maxAttempts {
				w.t.Errorf("the delivery is %+v, want a failure after %d attempts", d, maxAttempts)
			}
		}
	})
}

// store adds a pending delivery that has had some attempts.
func (w *world) store(t task, attempts int) {
	s, key := w.App(0), t.Account.key(t.Event)
	d := delivery{Body: []byte(bodyOf(t.Event)), Status: "pending", Attempts: attempts}
	err := replica.Transact(w.t.Context(), s.ck, t.Account.tag(), func(txn *replica.Txn) error {
		return errors.Join(s.deliveries.In(txn).Set(key, d), s.queue.In(txn).Set(key, t))
	})
	if err != nil {
		w.t.Error(err)
	}
}

func TestListFailures_PagesFromTheNewest(t *testing.T) {
	t.Parallel()
	runWorld(t, newService, func(w *world) {
		id := w.signUp(emailOf(1), "down")
		w.publish(w.signUp(emailOf(2), "down"), "foreign")
		var want, got []string
		for i := range 2*pageSize + 3 {
			want = slices.Insert(want, 0, fmt.Sprint(i)) // The order of these IDs is not that of the failures.
			w.publish(id, want[0])
			time.Sleep(20 * latency)
		}
		w.checkTables()
		after := ""
		for _, size := range []int{pageSize, pageSize, 3} {
			var page failurePage
			w.expect(fmt.Sprintf("GET /accounts/%s/failures?after=%s", id, after), "", 200, &page)
			if len(page.Failures) != size {
				w.t.Errorf("the page after %q has %d failures, want %d", after, len(page.Failures), size)
			}
			for _, f := range page.Failures {
				got = append(got, f.Event)
			}
			after = page.Next
		}
		if !slices.Equal(got, want) || after != "" {
			w.t.Errorf("the pages have %v and end with %q, want %v", got, after, want)
		}

		var d delivery
		w.expect(fmt.Sprintf("GET /accounts/%s/events/0", id), "", 200, &d)
		sent := w.receivedEvents()["0"]
		if sent != maxAttempts || d.Attempts != sent || !strings.Contains(d.Error, "500") {
			w.t.Errorf("after %d requests the delivery is %+v", sent, d)
		}
	})
}

func TestRollingRestart_ReconcilesOnlyPendingDeliveries(t *testing.T) {
	t.Parallel()
	var finishedCalls, pendingCalls atomic.Int64
	countCalls := func(ck *clusterkit.ClusterKit, client *http.Client) *service {
		s := declareTables(ck, client)
		s.queue.Reconcile(func(ctx context.Context, key string, t task) (time.Duration, error) {
			if t.Event == "pending" {
				pendingCalls.Add(1)
			} else {
				finishedCalls.Add(1)
			}
			return s.deliver(ctx, key, t)
		})
		return s
	}
	runWorld(t, countCalls, func(w *world) {
		inParallel(100, func(i int) { w.publish(w.signUp(emailOf(i), []string{"up", "down"}[i%2]), "finished") })
		w.await("the deliveries have finished", func() bool {
			for _, d := range rowsOf(w, w.App(0).deliveries) {
				if d.Status == "pending" {
					return false
				}
			}
			return true
		})
		w.store(task{Account: w.signUp(emailOf(0), "up"), Event: "pending", Due: time.Now().Add(time.Hour)}, 1)
		w.await("the pending task was seen", func() bool { return pendingCalls.Load() > 0 })
		finishedCalls.Store(0)
		pendingCalls.Store(0)

		for i := range 3 {
			if err := errors.Join(w.Stop(i), w.Start(i)); err != nil {
				w.t.Fatal(err)
			}
			w.WaitHealthy()
		}
		if finishedCalls.Load() != 0 || pendingCalls.Load() == 0 {
			w.t.Errorf("the restart made %d calls for finished deliveries, and %d for the pending one",
				finishedCalls.Load(), pendingCalls.Load())
		}
	})
}

func TestDeleteAccount_LeavesNoRow(t *testing.T) {
	forEachFault(t, func(w *world, f fault) {
		// Each account has a failed delivery, one that waits, and one in flight.
		ids := make([]accountID, sweepSize)
		inParallel(sweepSize, func(i int) {
			ids[i] = w.signUp(emailOf(i), "slow")
			failed := task{Account: ids[i], Event: "failed", Due: time.Now().Add(time.Hour)}
			w.store(failed, maxAttempts-1)
			if err := w.App(0).record(w.t.Context(), failed, errors.New("refused")); err != nil {
				w.t.Error(err)
			}
			w.store(task{Account: ids[i], Event: "waiting", Due: time.Now().Add(time.Hour)}, 1)
			w.publish(ids[i], "in-flight")
		})
		statuses := make([]int, sweepSize)
		w.sweep(f, func(ctx context.Context, i int) {
			inParallel(2, func(role int) {
				if role == 0 {
					statuses[i] = w.call(ctx, i, "DELETE /accounts/"+string(ids[i]), "").Code
					return
				}
				time.Sleep(time.Duration(i%8) * latency)
				request, body := publishRequest(ids[i], "late")
				w.call(ctx, i+1, request, body)
			})
		})
		w.expectInterruptions(statuses)

		// A request that has had any effect completes by itself, so only those without one are repeated.
		before := w.awaitSnapshot("the tables are at rest", func(snapshot) bool { return true })
		inParallel(sweepSize, func(i int) {
			if _, exists := before.accounts[ids[i].key("")]; !exists {
				return
			}
			hasRows := before.deliveries[ids[i].key("failed")].Status == "failed"
			if statuses[i] == 200 || !hasRows || before.emails[emailKey(ids[i], emailOf(i))].Account != ids[i] {
				w.t.Errorf("the account %d exists, although its deletion with status %d had an effect", i, statuses[i])
			}
			w.call(w.t.Context(), i, "DELETE /accounts/"+string(ids[i]), "")
		})
		time.Sleep(slowResponse) // The deliveries in flight end.
		if s := w.checkTables(); len(s.emails)+len(s.accounts)+len(s.deliveries)+len(s.failures) != 0 {
			w.t.Errorf("rows are left: %.500s", fmt.Sprintf("%+v", s))
		}
	})
}

// The request has passed the check of forAccount, and its body arrives after the purge.
func TestDeleteAccount_StopsASlowPublisher(t *testing.T) {
	t.Parallel()
	runWorld(t, newService, func(w *world) {
		id := w.signUp(emailOf(1), "up")
		w.expect("DELETE /accounts/"+string(id), "", 200, nil)
		w.checkTables()
		r := httptest.NewRequestWithContext(w.t.Context(), "PUT", "/", strings.NewReader("{}"))
		r.SetPathValue("event", "late")
		if _, err := w.App(0).publish(r, id); !errors.Is(err, replica.ErrNotFound) {
			w.t.Errorf("publish returned %v, want ErrNotFound", err)
		}
	})
}

func TestDeleteAccount_DoesNotAffectTheNextOwnerOfTheAddress(t *testing.T) {
	t.Parallel()
	runWorld(t, newService, func(w *world) {
		old := w.signUp(emailOf(1), "slow")
		inParallel(1500, func(i int) { // more than one transaction can delete
			w.store(task{Account: old, Event: fmt.Sprint(i), Due: time.Now().Add(time.Hour)}, 1)
		})
		w.publish(old, "a")
		w.await("the event is in flight", func() bool { return w.receivedEvents()["a"] == 1 })
		w.expect("DELETE /accounts/"+string(old), "", 200, nil)

		id := w.signUp(emailOf(1), "down")
		w.publish(id, "a")
		w.expect("DELETE /accounts/"+string(old), "", 404, nil)
		if rows := w.checkTables().deliveries; len(rows) != 1 || rows[id.key("a")].Status != "failed" {
			w.t.Errorf("the history has %d rows, and the new account's is %+v", len(rows), rows[id.key("a")])
		}
	})
}

func TestRefusePrivate(t *testing.T) {
	for _, host := range strings.Fields(`127.0.0.1 0.0.0.0 10.0.0.1 172.16.0.1 192.168.0.1 169.254.169.254 100.64.0.1
		224.0.0.1 [::] [::1] [fd00::1] [fe80::1%eth0] [::ffff:127.0.0.1] [::ffff:100.64.0.1] name`) {
		if refusePrivate("tcp", host+":80", nil) == nil {
			t.Errorf("%s is allowed", host)
		}
	}
	for _, host := range []string{"203.0.113.1", "[2001:db8::1]"} {
		if err := refusePrivate("tcp", host+":80", nil); err != nil {
			t.Errorf("%s: %v", host, err)
		}
	}
}

func TestSend_DistrustsTheServer(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/redirect":
			http.Redirect(w, r, "/", http.StatusTemporaryRedirect)
		case "/long-header":
			w.Header().Set("Padding", strings.Repeat("a", maxBodyBytes))
		case "/unfinished-body":
			_ = http.NewResponseController(w).Flush() // After an error, send fails.
			<-r.Context().Done()
		}
	}))
	defer server.Close()
	for _, test := range []struct {
		url          string
		allowPrivate bool
		wantError    string
	}{
		{server.URL, true, "<nil>"},
		{server.URL + "/unfinished-body", true, "<nil>"},
		{server.URL + "/redirect", true, "status 307"},
		{server.URL + "/long-header", true, "headers exceeded"},
		{server.URL, false, "not public"},
		{strings.Replace(server.URL, "127.0.0.1", "localhost", 1), false, "not public"},
	} {
		s := &service{client: newClient(test.allowPrivate)}
		if err := s.send(t.Context(), test.url, "a", nil); !strings.Contains(fmt.Sprint(err), test.wantError) {
			t.Errorf("%s: got %v, want %s", test.url, err, test.wantError)
		}
	}
}
