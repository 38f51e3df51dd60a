package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// Changes that their caller has not named are named by a lane and their turn in it: a client
// session of Raft (Ongaro, 2014, section 6.3). A lane has one call under way at a time, so a
// partition remembers one answer for each lane, and not one for each change.

// known is what an asker keeps of a partition.
type known struct {
	clock uint64      // as of the last answer
	free  []once.Call // the last calls of the lanes in which none is under way
}

// of returns what is kept of a partition. The caller holds the lock.
func (a *asker) of(partition int) *known {
	if a.heard == nil {
		a.heard = make(map[int]*known)
	}
	if a.heard[partition] == nil {
		a.heard[partition] = new(known)
	}
	return a.heard[partition]
}

// enter returns the next call of a lane, which is taken until leave.
func (a *asker) enter(partition int) (call once.Call) {
	a.hearing.Lock()
	defer a.hearing.Unlock()
	k := a.of(partition)
	if last := len(k.free) - 1; last >= 0 {
		call, k.free = k.free[last], k.free[:last]
	} else {
		be := binary.BigEndian
		//#nosec G404 -- no secret
		call.ID = string(be.AppendUint64(be.AppendUint64(nil, rand.Uint64()), rand.Uint64()))
	}
	return once.Call{ID: call.ID, Made: k.clock, Sum: call.Sum + 1}
}

func (a *asker) leave(partition int, call once.Call) {
	a.hearing.Lock()
	defer a.hearing.Unlock()
	k := a.of(partition)
	k.free = append(k.free, call)
}

// do has a change carried out once: under the caller's name for it, or in a lane if that is zero.
func (a *asker) do(ctx context.Context, key string, name once.Call, request func(once.Call) []byte) ([]byte, error) {
	if name.ID != "" {
		answer, err := a.ask(ctx, key, request(name))
		if errors.Is(err, errTooOld) {
			err = ErrTooLate // an earlier call may have carried it out
		}
		return answer, err
	}
	for {
		partition, ok := a.way.partition(key)
		if !ok {
			partition = -1 // whose clock stays at zero
		}
		call := a.enter(partition)
		answer, err := a.ask(ctx, key, request(call))
		a.leave(partition, call)
		switch {
		case errors.Is(err, ErrTooLate):
			return nil, ErrUnknown // thousands of other lanes came before it was repeated
		case !errors.Is(err, errTooOld):
			return answer, err
		}
	}
}
