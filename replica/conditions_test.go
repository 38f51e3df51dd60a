package replica

import (
	"errors"
	"testing"
	"time"
)

// writesOfNumbers returns each kind of write that takes a condition. All keys must have the tag "a".
func writesOfNumbers(l *apiLab, a *apiTables) map[string]func(key string, options ...WriteOption) error {
	transact := func(f func(TxnTable[int]) error) error {
		inTxn := func(txn *Txn) error { return f(a.numbers.In(txn)) }
		if a.client != nil {
			return Transact(l.ctx, a.client, "a", inTxn)
		}
		for _, node := range l.Running() {
			if node.App == a {
				return Transact(l.ctx, node.Kit, "a", inTxn)
			}
		}
		panic("the tables belong to no node")
	}
	return map[string]func(string, ...WriteOption) error{
		"Set":    func(key string, o ...WriteOption) error { return a.numbers.Set(l.ctx, key, 2, o...) },
		"Delete": func(key string, o ...WriteOption) error { return a.numbers.Delete(l.ctx, key, o...) },
		"method": func(key string, o ...WriteOption) error { return errorOfCall(a.add(l.ctx, key, 1, o...)) },
		"Update": func(key string, o ...WriteOption) error {
			return errorOfCall(a.numbers.Update(l.ctx, key, incrementNumber, o...))
		},
		"transaction's Set": func(key string, o ...WriteOption) error {
			return transact(func(numbers TxnTable[int]) error { return numbers.Set(key, 2, o...) })
		},
		"transaction's Delete": func(key string, o ...WriteOption) error {
			return transact(func(numbers TxnTable[int]) error { return numbers.Delete(key, o...) })
		},
	}
}

func TestIfExists_AppliesToEveryWrite(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		for name, write := range writesOfNumbers(l, a) {
			key := "{a}" + name
			wantRefusal := func() {
				l.T.Helper()
				wantError(l.T, write(key, IfExists()), ErrConditionFailed)
				l.wantAbsent(a, key)
			}
			wantRefusal()

			must(l.T, a.numbers.Set(l.ctx, key, 1))
			must(l.T, a.numbers.Delete(l.ctx, key))
			wantRefusal()

			must(l.T, a.numbers.Set(l.ctx, key, 1, WithTTL(100*time.Millisecond)))
			time.Sleep(time.Second)
			wantRefusal()

			var revision uint64
			must(l.T, a.numbers.Set(l.ctx, key, 1, ReturnRevision(&revision)))
			wantError(l.T, write(key, IfExists(), IfRevision(revision+1)), ErrConditionFailed)
			wantError(l.T, write(key, IfRevision(revision+1), IfExists()), ErrConditionFailed)
			must(l.T, write(key, IfExists()))
			if n, _ := a.numbers.Get(l.ctx, key); n == 1 {
				l.T.Errorf("%s has not changed a key that exists", name)
			}
		}
	})
}

func TestIfExists_IsPartOfAnIdempotentRequest(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		writes := writesOfNumbers(l, a)
		once := WithIdempotencyKey("once")
		for _, key := range []string{"Set", "Delete", "Update", "method"} {
			write := writes[key]
			wantError(l.T, write(key, IfExists(), once), ErrConditionFailed) // A failed call is not remembered.
			must(l.T, a.numbers.Set(l.ctx, key, 1))
			must(l.T, write(key, IfExists(), once))
			must(l.T, a.numbers.Delete(l.ctx, key))
			must(l.T, write(key, IfExists(), once)) // A repetition has the first result.
			wantError(l.T, write(key, once), ErrKeyReused)
			wantError(l.T, write(key, IfAbsent(), once), ErrKeyReused)
			l.wantAbsent(a, key)
		}
	})
}

func TestIfExists_SeesTheWritesOfItsTransaction(t *testing.T) {
	runLab(t, 1, true, declareLedger, func(l *lab[ledger]) {
		app := l.Running()[1].App
		must(l.T, app.transact(l.T.Context(), "a", func(txn *Txn) error {
			accounts := app.accounts.In(txn)
			must(l.T, accounts.Set("{a}", 1))
			must(l.T, accounts.Delete("{a}", IfExists()))
			wantError(l.T, accounts.Set("{a}", 2, IfExists()), ErrConditionFailed)
			return nil
		}))
	})
}

// A condition applies to what the earlier calls of the round have left, and not to the stored value.
func TestIfExists_SeesTheEarlierCallsOfItsRound(t *testing.T) {
	runCombining(t, func(l *combiningLab) {
		calls := []struct {
			action    string
			condition WriteOption
			want      error
		}{
			{"", IfExists(), ErrConditionFailed},
			{"", IfAbsent(), nil},
			{"", IfExists(), nil},
			{"delete", IfExists(), nil},
			{"", IfExists(), ErrConditionFailed},
		}
		for key, modify := range map[string]modifier{"update": l.table.Update, "method": l.callMethod} {
			l.inOneRound(modify, key, len(calls), func(i int) {
				_, err := modify(l.ctx, key, func(n *int, state *KeyState) error {
					if calls[i].want != nil {
						l.T.Errorf("%s: the function of call %d runs although the key is absent", key, i)
					}
					return incrementAndAct(n, state, calls[i].action)
				}, calls[i].condition)
				if !errors.Is(err, calls[i].want) {
					l.T.Errorf("%s: call %d returned %v, want %v", key, i, err, calls[i].want)
				}
			})
			wantError(l.T, errorOfCall(l.table.Get(l.ctx, key)), ErrNotFound)
		}
	})
}
