package replica

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
)

// The tests in this file use each documented limit at its value and just above it. They spell the values
// out, so that a change of a constant fails them.

// boundsCaller is a node or a client.
type boundsCaller struct {
	*apiLab
	name string
	// longest has the longest name and a TTL, which make its log entries as large as possible.
	longest *Table[string]
	// store stores its argument, and returns it. It has the longest name.
	store    Call[string, string]
	setTTL   Call[time.Duration, bool]
	cbor     *Table[string]
	json     *Table[string]
	protobuf *Table[*wrapperspb.StringValue]
	transact func(f func(*Txn) error, options ...WriteOption) error
}

// padded returns a text of the given length that starts with prefix.
func padded(prefix string, length int) string {
	return prefix + strings.Repeat("x", length-len(prefix))
}

func (c *boundsCaller) declareMethods() {
	c.store = Method(c.longest, padded("", 128), func(value *string, _ *KeyState, argument string) (string, error) {
		*value = argument
		return argument, nil
	})
	c.setTTL = Method(c.longest, "setTTL", func(_ *string, state *KeyState, ttl time.Duration) (bool, error) {
		state.SetTTL(ttl)
		return true, nil
	})
}

// runAtBounds calls each check for a node and for a client, in one cluster with the smallest log.
func runAtBounds(t *testing.T, checks ...func(*boundsCaller)) {
	var embedded *boundsCaller
	declare := func(node *clusterkit.ClusterKit) {
		c := &boundsCaller{
			name:     "node",
			longest:  New[string](node, padded("", 128), Options{TTL: time.Hour}),
			cbor:     New[string](node, "cbor", Options{Codec: CBOR}),
			json:     New[string](node, "json", Options{Codec: JSON}),
			protobuf: New[*wrapperspb.StringValue](node, "protobuf", Options{}),
		}
		c.transact = func(f func(*Txn) error, options ...WriteOption) error {
			return Transact(c.ctx, node, "a", f, options...)
		}
		c.declareMethods()
		embedded = c
	}
	runAPI(t, apiConfig{declare: declare, options: NodeOptions{LogBytes: 32 << 20}}, func(l *apiLab) {
		connection := l.NewClient()
		dialed := &boundsCaller{name: "client"}
		var errs [4]error
		dialed.longest, errs[0] = Dial[string](connection, padded("", 128), Options{})
		dialed.cbor, errs[1] = Dial[string](connection, "cbor", Options{Codec: CBOR})
		dialed.json, errs[2] = Dial[string](connection, "json", Options{Codec: JSON})
		dialed.protobuf, errs[3] = Dial[*wrapperspb.StringValue](connection, "protobuf", Options{})
		must(l.T, errors.Join(errs[:]...))
		dialed.transact = func(f func(*Txn) error, options ...WriteOption) error {
			return Transact(l.ctx, connection, "a", f, options...)
		}
		dialed.declareMethods()
		for _, c := range []*boundsCaller{embedded, dialed} {
			c.apiLab = l
			for _, check := range checks {
				check(c)
			}
		}
	})
}

// wantLimit checks that a call succeeds with the limit, and fails with one more.
func (c *boundsCaller) wantLimit(what string, limit int, beyond error, call func(n int) error) {
	c.T.Helper()
	if err := call(limit); err != nil {
		c.T.Errorf("%s, %s at %d: %.200v", c.name, what, limit, err)
	}
	if err := call(limit + 1); !errors.Is(err, beyond) {
		c.T.Errorf("%s, %s at %d: got the error %.200v, want %v", c.name, what, limit+1, err, beyond)
	}
}

func replaceBy[V any](next V) func(*V, *KeyState) error {
	return func(value *V, _ *KeyState) error {
		*value = next
		return nil
	}
}

func TestLimits_HoldAtTheirValues(t *testing.T) {
	runAtBounds(t, checkKeyBound, checkTTLBound, checkIdempotencyBounds, checkTxnCounts, checkLargestTxn,
		checkWatchCount)
}

func TestLimits_HoldForLargeValues(t *testing.T) {
	if testing.Short() {
		t.Skip("the test replicates about 200 MiB")
	}
	runAtBounds(t, checkValueBounds, checkTxnLongKeys, checkTxnReadBytes)
}

func checkKeyBound(c *boundsCaller) {
	ctx, table := c.ctx, c.longest
	for name, call := range map[string]func(key string) error{
		"Set":          func(key string) error { return table.Set(ctx, key, "") },
		"Get":          func(key string) error { return errorOfCall(table.Get(ctx, key)) },
		"GetStale":     func(key string) error { return errorOfCall(table.GetStale(ctx, key, time.Second)) },
		"Delete":       func(key string) error { return table.Delete(ctx, key) },
		"Update":       func(key string) error { return errorOfCall(table.Update(ctx, key, replaceBy(""))) },
		"Method":       func(key string) error { return errorOfCall(c.store(ctx, key, "")) },
		"SetMany":      func(key string) error { return table.SetMany(ctx, map[string]string{key: ""}) },
		"GetMany":      func(key string) error { return errorOfCall(table.GetMany(ctx, key)) },
		"Scan":         func(key string) error { return errorOfFirst(table.Scan(ctx, key)) },
		"After":        func(key string) error { return errorOfFirst(table.Keys(ctx, "", After(key))) },
		"DeletePrefix": func(key string) error { return errorOfCall(table.DeletePrefix(ctx, key)) },
		"Watch":        func(key string) error { return errorOfFirst(table.Watch(ctx, key)) },
		"WatchPrefix":  func(key string) error { return errorOfFirst(table.WatchPrefix(ctx, key)) },
		"Transact": func(key string) error {
			return c.transact(func(txn *Txn) error { return table.In(txn).Set(key, "") })
		},
	} {
		must(c.T, table.Set(ctx, padded("{a}", 4096), ""))
		c.wantLimit("key of "+name, 4096, ErrTooLarge, func(n int) error { return call(padded("{a}", n)) })
	}
}

func checkTTLBound(c *boundsCaller) {
	const day = 24 * time.Hour
	c.wantLimit("WithTTL", 36_500, ErrInvalid, func(days int) error {
		return c.longest.Set(c.ctx, "ttl", "", WithTTL(time.Duration(days)*day))
	})
	c.wantLimit("SetTTL", 36_500, ErrInvalid, func(days int) error {
		_, err := c.longest.Update(c.ctx, "ttl", func(_ *string, state *KeyState) error {
			state.SetTTL(time.Duration(days) * day)
			return nil
		})
		return err
	})
	c.wantLimit("SetTTL in a method", 36_500, ErrInvalid, func(days int) error {
		_, err := c.setTTL(c.ctx, "ttl", time.Duration(days)*day)
		return err
	})
	entry, err := c.longest.GetEntry(c.ctx, "ttl")
	if err != nil || entry.TTL.Round(day) != 36_500*day {
		c.T.Errorf("%s: the longest TTL is read as %v, %v", c.name, entry.TTL, err)
	}
}

func checkIdempotencyBounds(c *boundsCaller) {
	c.wantLimit("idempotency key", 256, ErrInvalid, func(n int) error {
		return c.longest.Set(c.ctx, c.name, "", WithIdempotencyKey(padded("", n)))
	})
	c.wantLimit("remembered result of a method", 4096, ErrAlreadyApplied, func(n int) error {
		once := WithIdempotencyKey(fmt.Sprint("method-", n))
		_, err := c.store(c.ctx, c.name, padded("", n), once)
		must(c.T, err)
		_, err = c.store(c.ctx, c.name, padded("", n), once)
		return err
	})
	c.wantLimit("remembered result of Update", 4095, ErrAlreadyApplied, func(n int) error {
		once := WithIdempotencyKey(fmt.Sprint("update-", n))
		_, err := c.longest.Update(c.ctx, c.name, replaceBy(padded("", n)), once)
		must(c.T, err)
		_, err = c.longest.Update(c.ctx, c.name, replaceBy(""), once)
		return err
	})
	c.wantLimit("seconds until a repetition", 599, ErrConditionFailed, func(seconds int) error {
		key := fmt.Sprint(c.name, seconds)
		must(c.T, c.longest.Set(c.ctx, key, "", IfAbsent(), WithIdempotencyKey("once")))
		for _, node := range c.Running() {
			node.App.numbers.service.Server().Inspect(func(e *engine.Engine) {
				e.Tables.AdvanceClocks(time.Duration(seconds) * time.Second)
			})
		}
		return c.longest.Set(c.ctx, key, "", IfAbsent(), WithIdempotencyKey("once"))
	})
}

// taggedKeys returns distinct keys of the given length, with the tag of boundsCaller.transact.
func taggedKeys(group string, count, length int) []string {
	keys := make([]string, count)
	for i := range keys {
		keys[i] = padded(fmt.Sprint("{a}", group, i), length)
	}
	return keys
}

// readIn reads keys and ranges. The transaction fails if one of the reads does.
func (c *boundsCaller) readIn(txn *Txn, keys, ranges, keyLength int) {
	_, _ = c.longest.In(txn).GetMany(taggedKeys("read", keys, keyLength)...)
	for _, prefix := range taggedKeys("range", ranges, keyLength) {
		_ = errorOfFirst(c.longest.In(txn).Scan(prefix, After(prefix)))
	}
}

// writeIn writes keys whose values have the given total size. The transaction fails if one of the writes does.
func (c *boundsCaller) writeIn(txn *Txn, keys []string, valueBytes int) {
	for i, key := range keys {
		size := valueBytes / (len(keys) - i)
		valueBytes -= size
		_ = c.longest.In(txn).Set(key, padded("", size))
	}
}

func (c *boundsCaller) wantTxnLimit(what string, limit int, f func(txn *Txn, n int)) {
	c.T.Helper()
	c.wantLimit(what, limit, ErrTooLarge, func(n int) error {
		once := WithIdempotencyKey(padded(fmt.Sprint(c.name, what, n), 256))
		return c.transact(func(txn *Txn) error {
			f(txn, n)
			return nil
		}, once)
	})
}

func checkTxnCounts(c *boundsCaller) {
	c.wantTxnLimit("reads", 1024, func(txn *Txn, n int) { c.readIn(txn, n-1, 1, 16) })
	c.wantTxnLimit("ranges", 64, func(txn *Txn, n int) { c.readIn(txn, 0, n, 16) })
	c.wantTxnLimit("writes", 1024, func(txn *Txn, n int) { c.writeIn(txn, taggedKeys("", n, 16), 0) })
}

func checkLargestTxn(c *boundsCaller) {
	c.wantTxnLimit("written bytes", 3<<20, func(txn *Txn, n int) {
		c.readIn(txn, 960, 64, 4096)
		c.writeIn(txn, taggedKeys("", 1024, 128), n-1024*128)
	})
}

func checkTxnLongKeys(c *boundsCaller) {
	c.wantTxnLimit("written bytes with long keys", 3<<20, func(txn *Txn, n int) {
		c.writeIn(txn, taggedKeys("", 256, 4096), n-256*(128+3*(4096-128)))
	})
}

func checkTxnReadBytes(c *boundsCaller) {
	keys := taggedKeys("large", 64, 16)
	value := padded("", 1<<20-16)
	for _, key := range keys[1:] {
		must(c.T, c.longest.Set(c.ctx, key, value))
	}
	c.wantLimit("read bytes", 64<<20, ErrTooLarge, func(n int) error {
		must(c.T, c.longest.Set(c.ctx, keys[0], padded("", n-63<<20-16)))
		return c.transact(func(txn *Txn) error { return errorOfCall(c.longest.In(txn).GetMany(keys...)) })
	})
}

func checkValueBounds(c *boundsCaller) {
	// Each function subtracts the framing of its codec.
	checkValueBound(c, c.longest, func(n int) string { return padded("", n) })
	checkValueBound(c, c.cbor, func(n int) string { return padded("", n-5) })
	checkValueBound(c, c.json, func(n int) string { return padded("", n-2) })
	checkValueBound(c, c.protobuf, func(n int) *wrapperspb.StringValue { return wrapperspb.String(padded("", n-4)) })
	c.wantLimit("argument, value and result", 1<<20, ErrTooLarge, func(n int) error {
		once := WithIdempotencyKey(padded(fmt.Sprint(c.name, n), 256))
		_, err := c.store(c.ctx, padded("method", 4096), padded("", n), once)
		return err
	})
}

// checkValueBound uses the longest key and idempotency key. ofSize returns a value with the given encoded size.
func checkValueBound[V any](c *boundsCaller, table *Table[V], ofSize func(int) V) {
	ctx, key := c.ctx, padded("{a}", 4096)
	for name, write := range map[string]func(V, WriteOption) error{
		"Set":     func(v V, once WriteOption) error { return table.Set(ctx, key, v, once) },
		"Update":  func(v V, once WriteOption) error { return errorOfCall(table.Update(ctx, key, replaceBy(v), once)) },
		"SetMany": func(v V, _ WriteOption) error { return table.SetMany(ctx, map[string]V{key: v}) },
		"Transact": func(v V, once WriteOption) error {
			return c.transact(func(txn *Txn) error { return table.In(txn).Set(key, v) }, once)
		},
	} {
		what := name + " in table " + table.Name()
		c.wantLimit(what, 1<<20, ErrTooLarge, func(n int) error {
			return write(ofSize(n), WithIdempotencyKey(padded(fmt.Sprint(c.name, what, n), 256)))
		})
	}
	_, err := table.Get(ctx, key, WithValueLimit(1<<20))
	must(c.T, err)
	_, err = table.Get(ctx, key, WithValueLimit(1<<20-1))
	wantError(c.T, err, ErrTooLarge)
	must(c.T, errorOfFirst(table.Scan(ctx, key)))
	must(c.T, errorOfFirst(table.WatchPrefix(ctx, key)))
}

// checkWatchCount adds to the counter of watches, because 200,000 real ones are expensive.
func checkWatchCount(c *boundsCaller) {
	ctx, table := c.ctx, c.cbor
	for name, test := range map[string]struct {
		count  int
		events func(yield func(Event[string], error) bool)
	}{
		"key":                  {1, table.Watch(ctx, "a")},
		"prefix with a tag":    {1, table.WatchPrefix(ctx, "{a}")},
		"prefix without a tag": {len(c.kit(1).Snapshot().Partitions), table.WatchPrefix(ctx, "a")},
	} {
		c.wantLimit("watches with a "+name, 200_000, ErrTooManyWatches, func(n int) error {
			release := occupyWatches(c.T, table, int64(n-test.count))
			defer release()
			return errorOfFirst(test.events)
		})
	}
}

func TestSplitPartitions_StopsAtBuckets(t *testing.T) {
	config := apiConfig{volatile: true, adjust: func(o *clusterkit.Options) { o.Config.Buckets = 12 }}
	runAPI(t, config, func(l *apiLab) {
		must(l.T, l.on(1).numbers.Set(l.ctx, "key", 1))
		must(l.T, l.kit(1).Admin().SplitPartitions(l.ctx, 12))
		l.Await(time.Minute, "the split is complete", func() bool { return len(l.kit(1).Snapshot().Partitions) == 12 })
		err := l.kit(1).Admin().SplitPartitions(l.ctx, 24)
		wantError(l.T, err, ErrInvalid)
		l.wantNumber(l.on(1), "key", 1)
	})
}

func TestCallsWithoutADeadline_EndAtTheTimeout(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		const key = "{a}"
		ctx, connection, standard := l.ctx, l.NewClient(), l.dial()
		table, err := Dial[int](connection, "numbers", Options{Timeout: 3 * time.Second})
		must(l.T, err)
		add := Method(table, "add", func(*int, *KeyState, int) (int, error) { return 0, nil })
		must(l.T, table.Set(ctx, key, 1))
		for node := range l.Running() {
			l.cutClient(node)
		}

		var calls sync.WaitGroup
		defer calls.Wait()
		wantDuration := func(name string, want time.Duration, call func() error) {
			calls.Go(func() {
				started := time.Now()
				err := call()
				took := time.Since(started)
				if took != want || errors.Is(err, ErrUnavailable) == errors.Is(err, ErrUnknown) {
					l.T.Errorf("%s returned %v after %v, want ErrUnavailable or ErrUnknown after %v",
						name, err, took, want)
				}
			})
		}
		for name, call := range map[string]func() error{
			"Get":          func() error { return errorOfCall(table.Get(ctx, key)) },
			"GetStale":     func() error { return errorOfCall(table.GetStale(ctx, key, time.Second)) },
			"GetMany":      func() error { return errorOfCall(table.GetMany(ctx, key)) },
			"Set":          func() error { return table.Set(ctx, key, 1) },
			"SetMany":      func() error { return table.SetMany(ctx, map[string]int{key: 1}) },
			"Delete":       func() error { return table.Delete(ctx, key) },
			"Update":       func() error { return errorOfCall(table.Update(ctx, key, incrementNumber)) },
			"Method":       func() error { return errorOfCall(add(ctx, key, 1)) },
			"Scan":         func() error { return errorOfFirst(table.Scan(ctx, "")) },
			"DeletePrefix": func() error { return errorOfCall(table.DeletePrefix(ctx, key)) },
		} {
			wantDuration(name, 3*time.Second, call)
		}
		wantDuration("Transact", 10*time.Second, func() error {
			return Transact(ctx, connection, "a", func(txn *Txn) error { return errorOfCall(table.In(txn).Get(key)) })
		})
		wantDuration("Set with the default", 10*time.Second, func() error { return standard.numbers.Set(ctx, key, 1) })
		wantDuration("Set with a deadline", 5*time.Second, func() error {
			return table.Set(l.timeout(5*time.Second), key, 1)
		})
	})
}

func TestValidateName_AcceptsOnlyPrintableText(t *testing.T) {
	for name, want := range map[string]error{
		"a": nil, "größe 1": nil, padded("", 128): nil,
		"": ErrInvalid, padded("", 129): ErrInvalid, "a\n": ErrInvalid, "gr\xf6\xdfe": ErrInvalid, "\u0085": ErrInvalid,
	} {
		if err := validateName("table", name); !errors.Is(err, want) {
			t.Errorf("validateName(%q) = %v, want %v", name, err, want)
		}
	}
}
