package replica

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// observingWriter calls onWrite while the handler still holds its response.
type observingWriter struct {
	*httptest.ResponseRecorder
	onWrite func(data []byte)
}

func (w observingWriter) Write(data []byte) (int, error) {
	w.onWrite(data)
	return len(data), nil
}

// duringFirst calls f while a sequence yields its first element, and returns the error of that element.
func duringFirst[T any](sequence iter.Seq2[T, error], f func()) error {
	for _, err := range sequence {
		f()
		return err
	}
	return nil
}

func TestLimits_CountWhatANodeBuffersForAClient(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles, volatile: true}, func(l *apiLab) {
		const key, valueBytes = "{a}1", 800 << 10
		texts := l.on(1).texts
		must(l.T, texts.Set(l.ctx, key, strings.Repeat("\x01", valueBytes)))
		ctx := l.contextOf(1, "small")
		account := access.FromContext(ctx)
		var held int64
		observe := func() { held = account.Used(access.Bytes) }
		read := func(txn *Txn) error {
			_, err := texts.In(txn).Get(key)
			observe()
			return err
		}
		update := func(*string, *KeyState) error {
			observe()
			return nil
		}
		for name, call := range map[string]func() error{
			"Scan":        func() error { return duringFirst(texts.Scan(ctx, ""), observe) },
			"Watch":       func() error { return duringFirst(texts.Watch(ctx, key), observe) },
			"WatchPrefix": func() error { return duringFirst(texts.WatchPrefix(ctx, "{a}"), observe) },
			"Update":      func() error { return errorOfCall(texts.Update(ctx, key, update)) },
			"Transact":    func() error { return Transact(ctx, l.kit(1), "a", read) },
		} {
			must(l.T, call())
			synctest.Wait()
			if held < valueBytes {
				l.T.Errorf("%s holds a value of %d bytes, and counts %d", name, valueBytes, held)
			}

			const otherCalls = access.MinBytes - valueBytes + 1
			account.Charge(access.Bytes, otherCalls)
			err := call()
			wantError(l.T, err, ErrTooManyBytes, ErrUnavailable)
			account.Release(access.Bytes, otherCalls)
			if left := account.Used(access.Bytes); left != 0 {
				l.T.Errorf("%s still counts %d bytes after its end", name, left)
			}
		}

		// JSON needs six bytes for each byte of this value.
		w := observingWriter{httptest.NewRecorder(), func([]byte) { observe() }}
		texts.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
		if w.Code != http.StatusOK || held < 6*valueBytes {
			l.T.Errorf("a listing has status %d and counts %d bytes, want 200 and %d", w.Code, held, 6*valueBytes)
		}
	})
}

func TestLimits_CountTheChangesThatWaitForAWatch(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles, volatile: true}, func(l *apiLab) {
		const valueBytes = watch.SmallBatchBytes / 2
		blobs := l.on(1).blobs
		ctx := l.contextOf(1, "small")
		account := access.FromContext(ctx)
		for _, otherWatches := range []int64{0, watch.MinWatchesForFeeds} {
			occupyWatches(l.T, blobs, otherWatches)
			key := fmt.Sprint("{a}", otherWatches)
			next, stop := iter.Pull2(blobs.WatchPrefix(ctx, key))
			defer stop()
			next()
			for range 3 {
				must(l.T, blobs.Set(l.ctx, key, make([]byte, valueBytes)))
				time.Sleep(time.Second)
				if held := account.Used(access.Bytes); held < valueBytes || held >= 3*valueBytes {
					l.T.Errorf("the watch counts %d bytes, want one or two values of %d", held, valueBytes)
				}
				next()
			}
			stop()
			if left := account.Used(access.Bytes); left != 0 {
				l.T.Errorf("the watch still counts %d bytes after its end", left)
			}
		}
	})
}

func TestLimits_ClientsLeaveTheNodeItsWatches(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles, volatile: true}, func(l *apiLab) {
		numbers, key := l.on(1).numbers, l.keyOn(2)
		occupyWatches(l.T, numbers, MaxWatches-1)
		watchAsNode := func() { must(l.T, errorOfFirst(numbers.Watch(l.ctx, key))) }
		must(l.T, duringFirst(numbers.Watch(l.contextOf(1, "reader"), key), watchAsNode))

		unauthenticated, cancel := context.WithCancel(l.ctx)
		defer cancel()
		w := observingWriter{httptest.NewRecorder(), func(data []byte) {
			if strings.HasPrefix(string(data), "event:") {
				watchAsNode()
				cancel()
			}
		}}
		numbers.ServeHTTP(w, httptest.NewRequestWithContext(unauthenticated, http.MethodGet, "/k?watch=true", nil))
	})
}

func TestLimits_ClientsLeaveTheNodeItsMethodSlots(t *testing.T) {
	t.Parallel()
	var unblock func()
	var block Call[int, int]
	declare := func(node *clusterkit.ClusterKit) *Table[int] {
		numbers := New[int](node, "numbers", Options{})
		unblocked := make(chan struct{})
		unblock = func() { close(unblocked) }
		block = Method(numbers, "block", func(_ *int, state *KeyState, _ int) (int, error) {
			if state.Key != "own" {
				<-unblocked
			}
			return 0, nil
		})
		return numbers
	}
	runLab(t, 1, true, declare, func(l *lab[*Table[int]]) {
		ctx := l.T.Context()
		role := access.Role{Name: "writer", Grants: []access.Grant{{Table: "numbers", Write: true}}}
		policy := access.NewPolicy([]access.Role{role}, access.Limits{}, access.Limits{})
		writer, err := policy.Client(access.Identity{Role: role.Name})
		must(l.T, err)
		clientCtx := access.NewContext(ctx, writer)
		var calls sync.WaitGroup
		defer calls.Wait()
		defer unblock()
		for i := range service.MaxRunningMethods() + 1 {
			calls.Go(func() { _, _ = block(clientCtx, fmt.Sprint(i), 0) })
		}
		time.Sleep(time.Second)
		if _, err := block(ctx, "own", 0); err != nil {
			l.T.Errorf("the node's own call failed: %v", err)
		}
	})
}

func TestLimits_BoundWhatAnHTTPTransactionExpandsTo(t *testing.T) {
	t.Parallel()
	runWebShop(t, func(t *testing.T, shop webShop) {
		const condition = `{"table":"orders","key":"{a}","exists":false}`
		for count, status := range map[int]int{4096: 200, 4097: 413} {
			body := `{"tag":"a","conditions":[` + strings.Repeat(condition+",", count-1) + condition + `]}`
			shop.expect(t, status, "", "POST /transactions", body)
		}
		response := shop.do(t.Context(), "POST /transactions", `{"`+strings.Repeat("x", 64<<10)+`":1}`)
		if response.Code != http.StatusBadRequest || response.Body.Len() > 9<<10 {
			t.Errorf("got status %d with %d bytes, want 400 with a short message", response.Code, response.Body.Len())
		}
	})
}
