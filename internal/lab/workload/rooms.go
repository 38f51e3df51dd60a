package workload

import (
	"context"
	"errors"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	// largeRoomPlayers makes a room of 13 KB.
	largeRoomPlayers = 500
	// roomsInFlight is the number of rooms that are created at a time.
	roomsInFlight = 64
)

var errNoRooms = errors.New("the client has no rooms: choose the system method")

// rooms is a workload in which each operation scores a point in a game room.
type rooms struct {
	// name also ends each key, so that rooms of different sizes can share a deployment.
	name          string
	keys, players int
	// failing is the share of the calls that fail on purpose, from 0 to 1. They count as operations.
	failing float64
}

func (r rooms) kind() Kind {
	return Kind{Name: r.name, Keys: r.keys, Data: &Data{Load: r.create}, Operation: r.operation}
}

func (r rooms) create(ctx context.Context, p Plan, client cluster.Client) error {
	scorer, ok := client.(cluster.Scorer)
	if !ok {
		return errNoRooms
	}
	return ForEach(ctx, roomsInFlight, p.KeyCount, func(ctx context.Context, i int) error {
		return scorer.Score(ctx, p.Prefix+strconv.Itoa(i)+r.name, r.players)
	})
}

func (r rooms) operation(_ Plan, client cluster.Client) (Func, error) {
	scorer, ok := client.(cluster.Scorer)
	if !ok {
		return nil, errNoRooms
	}
	return func(ctx context.Context, op *Op) error {
		op.Write = true
		if op.Rand.Float64() < r.failing {
			return scorer.Foul(ctx, op.Key+r.name)
		}
		return scorer.Score(ctx, op.Key+r.name, r.players)
	}, nil
}
