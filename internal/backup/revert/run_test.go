package revert

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// wantedValues is the simple version of a revert. It knows the whole history, and takes back each bad write that no
// remaining write follows.
func (m *model) wantedValues(partial bool) map[string]string {
	values, stays := make(map[string]string), make(map[string]bool)
	for _, write := range m.history {
		maps.Copy(values, write.after)
	}
	for _, write := range slices.Backward(m.history) {
		keys := slices.Collect(maps.Keys(write.after))
		isHeld := slices.ContainsFunc(keys, func(key string) bool { return stays[key] })
		for key, before := range write.before {
			if stays[key] = stays[key] || !write.isBad || (isHeld && !partial); !stays[key] {
				values[key] = before
			}
		}
	}
	return values
}

var modelKeys = []string{"{a}1", "{a}2", "{a}3", "{a}4"}

// drawModel returns a history with few values, so that they recur.
func drawModel(t *rapid.T) *model {
	m := newModel()
	m.omitsPrevious = rapid.Bool().Draw(t, "omitsPrevious")
	values := rapid.MapOfN(rapid.SampledFrom(modelKeys), rapid.SampledFrom([]string{absent, "0", "1"}), 1, 2)
	for range rapid.IntRange(1, 14).Draw(t, "writes") {
		m.commit(rapid.IntRange(0, 3).Draw(t, "kind") < 3, values.Draw(t, "values"))
	}
	if len(m.lines) == 0 {
		t.Skip("the draw has no bad write") // rapid draws again. Read refuses an empty input.
	}
	m.lines = rapid.Permutation(append(m.lines, m.lines[0])).Draw(t, "lines")
	return m
}

// drawLimits returns options whose writes and windows are so small that a model exceeds them.
func drawLimits(t *rapid.T) Options {
	return Options{
		maxRows:     rapid.IntRange(2, 4).Draw(t, "maxRows"),
		windowBytes: rapid.SampledFrom([]int{0, 1, 3 * changeBytes}).Draw(t, "windowBytes"),
	}
}

// wantWholeTransactions checks that the rows are what the outcomes say, and that no transaction is half reverted.
func (m *model) wantWholeTransactions(t *rapid.T, changes []*change, before map[string]modelRow, partial bool) {
	want := &model{rows: maps.Clone(before)}
	isReverted := make(map[uint64]bool)
	for _, c := range slices.Backward(changes) {
		if sibling, found := isReverted[c.Revision]; found && !partial && sibling != (c.Outcome == Reverted) {
			t.Fatalf("transaction %d is half reverted", c.Revision)
		}
		if isReverted[c.Revision] = c.Outcome == Reverted; c.Outcome == Reverted {
			want.set(string(c.Key), m.history[c.Revision-1].before[string(c.Key)])
		}
	}
	for _, key := range modelKeys {
		if m.get(key) != want.get(key) {
			t.Fatalf("%s is %s, but the outcomes say %s", key, m.get(key), want.get(key))
		}
	}
}

func TestRun_LeavesEachRowWithItsLastGoodWrite(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := drawModel(t)
		options := drawLimits(t)
		options.Partial = rapid.Bool().Draw(t, "partial")
		before, dryRun := maps.Clone(m.rows), options
		dryRun.DryRun = true
		predicted := m.mustRevert(t, dryRun, m.send)
		if m.rowWrites > 0 {
			t.Fatal("the dry run has written")
		}
		send := m.send
		if rapid.Bool().Draw(t, "loses responses") {
			send = m.sendTwice
		}
		changes, err := m.revert(t, options, send)
		mustSucceed(t, err)
		m.wantWholeTransactions(t, changes, before, options.Partial)
		for i, outcome := range strings.Fields(predicted) {
			if got := changes[i].Outcome.String(); got != outcome {
				t.Fatalf("change %d is %s, and the dry run has said: %s", i, got, predicted)
			}
		}
		for key, want := range m.wantedValues(options.Partial) {
			// Good writes may have undone the other half of a transaction. An absent row then stays absent, as it was
			// before a still older bad write.
			_, existed := before[key]
			looksReverted := !existed && m.get(key) == absent && slices.ContainsFunc(changes, func(c *change) bool {
				return string(c.Key) == key && c.Outcome == AlreadyReverted && c.Transaction[0].Changes > 1
			})
			if m.get(key) != want && (options.Partial || !looksReverted) {
				t.Fatalf("%s is %s, want %s; outcomes: %s", key, m.get(key), want, predicted)
			}
		}

		written := m.rowWrites
		repeated, err := m.revert(t, options, m.send)
		mustSucceed(t, err)
		for i, c := range repeated {
			if m.rowWrites != written || (!changes[i].Outcome.IsLeft() && c.Outcome != AlreadyReverted) {
				t.Fatalf("the second run has written %d rows, and change %d is %s", m.rowWrites-written, i, c.Outcome)
			}
		}
	})
}

func TestRun_ByValueKeepsTransactionsWhole(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := drawModel(t)
		options := drawLimits(t)
		options.ByValue, options.Partial = true, rapid.Bool().Draw(t, "partial")
		options.Unverified = rapid.Bool().Draw(t, "unverified")
		before := maps.Clone(m.rows)
		changes, err := m.revert(t, options, m.send)
		mustSucceed(t, err)
		m.wantWholeTransactions(t, changes, before, options.Partial)
		if !options.Partial {
			return // See Options.ByValue.
		}
		written := m.rowWrites
		if outcomes := m.mustRevert(t, options, m.send); m.rowWrites != written {
			t.Fatalf("the second run has written %d rows: %s", m.rowWrites-written, outcomes)
		}
	})
}

func TestRun_KeepsConcurrentWrites(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := drawModel(t)
		options := drawLimits(t)
		options.ByValue = rapid.Bool().Draw(t, "byValue")
		want := make(map[string]string)
		m.mustRevert(t, options, func(request *tablebackup.RevertRequest) (tablebackup.RevertResponse, error) {
			if rapid.Bool().Draw(t, "writes") {
				key := rapid.SampledFrom(modelKeys).Draw(t, "key")
				want[key] = fmt.Sprint("good", m.revision)
				m.commit(false, map[string]string{key: want[key]})
			}
			return m.send(request)
		})
		for key := range want {
			if m.get(key) != want[key] {
				t.Fatalf("%s is %s, want %s", key, m.get(key), want[key])
			}
		}
	})
}

// The owner deletes rows after a first run, and the logs may have lost any part of the history.
func TestRun_NeverBringsBackARowAfterAGoodDelete(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m, options := drawModel(t), drawLimits(t)
		options.Partial = rapid.Bool().Draw(t, "partial")
		isDeleted := make(map[string]bool)
		for _, write := range m.history {
			for key, value := range write.after {
				isDeleted[key] = value == absent && !write.isBad
			}
		}
		for run := range 3 {
			options.ByValue = rapid.Bool().Draw(t, "byValue")
			m.logBase = rapid.Uint64Range(m.logBase, m.revision).Draw(t, "logBase")
			outcomes := m.mustRevert(t, options, m.send)
			for _, key := range modelKeys {
				if isDeleted[key] && m.get(key) != absent {
					t.Fatalf("run %d has brought %s back: %s", run, key, outcomes)
				}
				if m.get(key) != absent && rapid.Bool().Draw(t, "deletes") {
					m.commit(false, map[string]string{key: absent})
					isDeleted[key] = true
				}
			}
		}
	})
}

// The search for the changes in force has one version in memory, and one in the store.
func TestRun_DecidesTheSameInSmallWindows(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := drawModel(t)
		options := Options{DryRun: true, ByValue: rapid.Bool().Draw(t, "byValue")}
		options.Partial = rapid.Bool().Draw(t, "partial")
		if rapid.Bool().Draw(t, "has reverted a part") {
			all := m.lines
			m.lines = all[:rapid.IntRange(1, len(all)).Draw(t, "lines")]
			m.mustRevert(t, Options{Partial: true}, m.send)
			m.lines = all
		}
		want := m.mustRevert(t, options, m.send)
		options.windowBytes = rapid.IntRange(1, 4).Draw(t, "window") * changeBytes
		if got := m.mustRevert(t, options, m.send); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	})
}

func TestRun_LeavesADeletedRowThatTheLogsCannotVerify(t *testing.T) {
	t.Parallel()
	m := play("x=7,y=8 !x=- z=1 !y=- z=2")
	m.logBase = 3
	if got := m.mustRevert(t, Options{ByValue: true}, m.send); got != "unverified reverted" {
		t.Errorf("got %q", got)
	}
	if got := m.mustRevert(t, Options{Unverified: true}, m.send); got != "reverted already_reverted" {
		t.Errorf("got %q with Unverified", got)
	}
}

func TestRun_TakesTheDeletesOfLinesWithoutATrail(t *testing.T) {
	t.Parallel()
	m := play("x=7 x=-")
	m.lines = []string{format(archive.RowChange{
		Table: modelTable, Key: []byte("{a}x"), Old: entryOf("7"), Revision: 2, TransactionTables: []string{"stock"},
	})}
	if got := m.mustRevert(t, Options{}, m.send); got != "unverified" {
		t.Errorf("got %q", got)
	}
	if m.mustRevert(t, Options{Unverified: true}, m.send); m.String() != "x=7" {
		t.Errorf("got %s with Unverified", m)
	}
}

func TestRun_NoticesADeleteDuringEarlierWindows(t *testing.T) {
	t.Parallel()
	m := play("n=0,x=7 !n=1,x=- !n=2")
	options := Options{windowBytes: 1}
	got := m.mustRevert(t, options, func(r *tablebackup.RevertRequest) (tablebackup.RevertResponse, error) {
		if len(r.Writes) > 0 {
			m.commit(false, map[string]string{"{a}x": "5"})
			m.commit(false, map[string]string{"{a}x": absent})
		}
		return m.send(r)
	})
	if got != "transaction_left deleted_later reverted" || m.String() != "n=1" {
		t.Errorf("got %s and %q", m, got)
	}
}

// A job has run twice over a large hash tag. An interruption must not leave a row with the value in between.
func TestRun_WritesEachRowOfALargeHashTagOnce(t *testing.T) {
	t.Parallel()
	m := newModel()
	for _, value := range []string{"good", "bad", "worse"} {
		for i := range 50 {
			m.commit(value != "good", map[string]string{fmt.Sprint("{a}x", i): value, fmt.Sprint("{a}y", i): value})
		}
	}
	m.mustRevert(t, Options{windowBytes: 10 * changeBytes}, m.send)
	if m.rowWrites != 100 || strings.Count(m.String(), "good") != 100 {
		t.Errorf("got %s after %d writes", m, m.rowWrites)
	}
}

func TestRun_ExplainsEachOutcome(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		script         string
		options        Options
		rows, outcomes string
	}{
		{"x=7 !x=0 !x=- !y=1", Options{}, "x=7", "reverted reverted reverted"},
		{"x=7 !x=0 x=5", Options{}, "x=5", "overwritten"},
		{"x=7 !x=0 x=7", Options{}, "x=7", "already_reverted"},
		{"x=7 !x=0 x=5 !x=0", Options{}, "x=5", "overwritten reverted"},
		{"x=7 !x=0 x=0 !x=1", Options{}, "x=0", "overwritten reverted"},
		{"x=7 !x=0 x=5 x=0", Options{}, "x=0", "rewritten"},
		{"x=7 !x=0 x=5 x=0", Options{ByValue: true}, "x=7", "reverted"},
		{"x=7 !x=0 x=5", Options{ByValue: true}, "x=5", "overwritten"},
		{"x=7 !x=8 !x=9 x=8", Options{}, "x=8", "rewritten already_reverted"},
		{"x=7 !x=8 !x=9 x=8", Options{ByValue: true}, "x=7", "reverted already_reverted"},
		{"x=7 !x=- x=5 x=-", Options{}, "", "deleted_later"},
		{"x=7 !x=- x=5 x=-", Options{ByValue: true}, "", "deleted_later"},
		{"x=7 !x=- x=5 x=-", Options{Unverified: true}, "", "deleted_later"},
		{"x=7 !x=- x=5 x=-", Options{ByValue: true, Unverified: true}, "", "deleted_later"},
		{"x=7 !x=- !x=5 !x=-", Options{}, "x=7", "reverted already_reverted already_reverted"},
		{"x=7 !x=- !x=5 x=-", Options{ByValue: true}, "", "deleted_later already_reverted"},
		{"x=7 !x=-,y=1 x=5 x=-", Options{}, "y=1", "deleted_later transaction_left"},
		{"x=7 !x=0 x=-", Options{ByValue: true, Unverified: true}, "", "overwritten"},
		{"!x=1 !x=2,y=2 y=3", Options{}, "x=2,y=3", "newer_left transaction_left overwritten"},
		{"!x=1 !x=2,y=2 y=3", Options{Partial: true}, "y=3", "reverted reverted overwritten"},
		// A deposit has brought x back to 9. Reverting only y would destroy money.
		{"x=9,y=0 !x=4,y=5 x=9", Options{}, "x=9,y=5", "overwritten transaction_left"},
		{"!x=1,y=1,z=1 !x=2", Options{maxRows: 2}, "x=1,y=1,z=1", "too_large too_large too_large reverted"},
	} {
		m := play(c.script)
		if got := m.mustRevert(t, c.options, m.send); got != c.outcomes || m.String() != c.rows {
			t.Errorf("%s with %+v: got %s and %q, want %s and %q", c.script, c.options, m, got, c.rows, c.outcomes)
		}
	}
}

func TestRun_WritesARowOnce(t *testing.T) {
	t.Parallel()
	m := play("x=good")
	for i := range 1000 {
		m.commit(true, map[string]string{"{a}x": fmt.Sprint(i)})
	}
	if m.mustRevert(t, Options{}, m.send); m.rowWrites != 1 || m.String() != "x=good" {
		t.Errorf("got %s after %d writes", m, m.rowWrites)
	}
}

func TestRun_RefusesHalfATransaction(t *testing.T) {
	t.Parallel()
	m := play("!z=1 !x=1,y=1")
	m.lines = []string{m.lines[0], m.lines[1], m.lines[1]}
	_, err := m.revert(t, Options{}, m.send)
	const want = `the input has only 1 of the 2 changes of transaction "2/a" (incomplete transactions: 1): ` +
		`add the missing lines from the tables ["stock"], or pass --partial to revert each change on its own`
	if err == nil || err.Error() != want || m.rowWrites > 0 {
		t.Errorf("got %v after %d writes", err, m.rowWrites)
	}
	if m.mustRevert(t, Options{Partial: true}, m.send); m.String() != "y=1" {
		t.Errorf("got %s with Partial", m)
	}
}

func TestRun_ContinuesAnInterruptedGroupByValue(t *testing.T) {
	t.Parallel()
	m := play("n=0 !n=1,x=1 !n=2,y=1")
	errInterrupted := errors.New("interrupted")
	_, err := m.revert(t, Options{maxRows: 2}, func(r *tablebackup.RevertRequest) (tablebackup.RevertResponse, error) {
		if m.rowWrites > 0 {
			return tablebackup.RevertResponse{}, errInterrupted
		}
		return m.send(r)
	})
	if !errors.Is(err, errInterrupted) || m.String() != "n=1,x=1" {
		t.Fatalf("got %s and %v", m, err)
	}
	got := m.mustRevert(t, Options{}, m.send)
	if got != "rewritten transaction_left already_reverted already_reverted" {
		t.Errorf("got %q", got)
	}
	if m.mustRevert(t, Options{ByValue: true}, m.send); m.String() != "n=0" {
		t.Errorf("got %s", m)
	}
}

func TestRun_GivesUpOnABusyRow(t *testing.T) {
	t.Parallel()
	m := play("x=7 !x=0")
	options := Options{ByValue: true}
	got := m.mustRevert(t, options, func(r *tablebackup.RevertRequest) (tablebackup.RevertResponse, error) {
		m.commit(false, map[string]string{"{a}x": "0"})
		return m.send(r)
	})
	if got != "busy" {
		t.Errorf("got %q", got)
	}
}

func TestRun_BringsBackOnlyRowsWithTimeLeft(t *testing.T) {
	t.Parallel()
	m := newModel()
	add := func(key string, kind tablebackup.ChangeKind, before, after *tablebackup.Entry) {
		m.revision++
		m.list(archive.RowChange{
			Table: modelTable, Key: []byte("{a}" + key), Kind: kind, Old: before, New: after, Revision: m.revision,
			TransactionTables: []string{"stock"},
		})
	}
	until := func(deadline time.Time) *tablebackup.Entry {
		return &tablebackup.Entry{Value: []byte("1"), TTL: time.Hour, Remaining: 1, Deadline: deadline.UnixNano()}
	}
	add("future", tablebackup.ChangeDelete, until(testTime.Add(1)), nil)
	add("past", tablebackup.ChangeDelete, until(testTime), nil)
	shortLived := &tablebackup.Entry{Value: []byte("1"), TTL: time.Second, Remaining: 1}
	add("expired", tablebackup.ChangeExpire, shortLived, nil)
	add("badTTL", tablebackup.ChangePut, entryOf("1"), shortLived)
	add("badTTL", tablebackup.ChangeExpire, shortLived, nil)
	got := m.mustRevert(t, Options{Now: testTime}, m.send)
	if got != "reverted expired expired reverted expired" || m.String() != "badTTL=1,future=1" {
		t.Errorf("got %s and %q", m, got)
	}
}
