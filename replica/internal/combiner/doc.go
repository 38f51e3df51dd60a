// Package combiner merges the concurrent read-modify-write cycles of a key into one read and one write.
//
// Suppose that 50 goroutines each add 1 to a counter that is 7. As separate cycles they would conflict, or take 100
// round trips in turn. Here the first arrival runs alone, and stores 8. The other 49 arrive during its two round trips,
// and share the next round: one read, 49 function calls, and one write. They get 9 to 57, as if each had run alone, and
// all 50 are done after four round trips.
//
// An [Updater] combines the updates of the calling process, and retries through a router. A primary combines the calls
// of methods with a [Combiner] that has Config.Slots. It makes single attempts, and leaves the retries to the callers'
// routers.
//
// # Rounds
//
// The modifications that wait for one key become the participants of a round. One goroutine runs the rounds of that
// key:
//
//  1. It asks the primary which participants it would refuse, and finishes those; see screen.
//  2. It reads the key and acquires its advisory lock, so that the rounds of different processes rarely conflict.
//     If a participant has had conflicts nevertheless, the lock gets priority over all other writers of the key.
//  3. It runs the functions in the order of their arrival. Each sees the state that the previous one has left.
//  4. It sends one write, which succeeds only if the key has not changed since the read.
//  5. It finishes the participants that the response decides. The others join the next round, as all do after a
//     conflict.
//
// Invariant: a participant joins another round only if no earlier round can give it an effect. Its function may thus
// run several times, but takes effect at most once. The read may see uncommitted data, so even the error of a function
// reaches its caller only after the write has validated that read.
//
// A caller must not notice that it shares a round:
//
//   - The write has a mutation for each change, so each gets a revision and a watch event. The log packs
//     similar values, so that this costs little.
//   - Each function works on a copy of the state. The round drops the copy if the function fails, or if its
//     caller has left before it returns.
//   - The primary refuses a whole write because of one stale, repeated or fenced call, since the later values
//     depend on that call's. Step 1 removes such calls before any function runs.
//   - A failed write fails only the participants that would have failed alone; see distributeFailure.
//   - The requests carry no participant's context, and last as long as any participant waits. A round that ends without
//     a write releases its lock.
//
// # Failovers and splits
//
// Both start a new epoch, which drops the lock and invalidates the read. The router of an Updater sends the write to
// the new primary. If an earlier attempt is in the log, the whole round has succeeded. If none is, the write conflicts
// and the round runs again. If the primary cannot tell, the participants whose functions have succeeded get ErrUnknown.
//
// A round of methods does not follow its partition. Its participants get a refusal or StatusUnknown. Each caller then
// retries separately, and the new primary recognizes the calls that have taken effect by their IDs.
package combiner
