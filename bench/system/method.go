package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
)

// Method keeps a game room under each key of a table, and changes it with replica.Method.
var Method = embedded(cluster.System{
	Name:       "method",
	Durability: Table.Durability,
	Serve: func(ctx context.Context) error {
		return serve(ctx, clusterkit.Options{}, func(ck *clusterkit.ClusterKit) http.Handler {
			declareRoomMethods(replica.New[room](ck, TableName, replica.Options{}))
			return nil
		})
	},
}, dialRooms)

const errFoul = replica.Error("foul")

var errOnlyRooms = errors.New("the system method stores only rooms: use a workload such as small-rooms")

type room struct {
	N     int64
	Items []player
}

// player takes about 26 bytes in the stored form.
type player struct {
	Name string
	X, Y int
}

// score implements cluster.Scorer on the primary.
func (r *room) score(_ *replica.KeyState, players int) (int64, error) {
	for len(r.Items) < players {
		r.Items = append(r.Items, player{Name: fmt.Sprint("player-", len(r.Items)), X: 1000, Y: 2000})
	}
	r.N++
	return r.N, nil
}

// foul changes the room and then fails, so the table must undo the change.
func (r *room) foul(*replica.KeyState, struct{}) (int64, error) {
	r.N++
	return 0, errFoul
}

type roomMethods struct {
	score replica.Call[int, int64]
	foul  replica.Call[struct{}, int64]
}

func declareRoomMethods(rooms *replica.Table[room]) roomMethods {
	return roomMethods{replica.Method(rooms, "score", (*room).score), replica.Method(rooms, "foul", (*room).foul)}
}

// roomClient implements cluster.Client and cluster.Scorer.
type roomClient struct {
	connection *client.Client
	rooms      *replica.Table[room]
	roomMethods
}

func dialRooms(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
	connection, err := client.New(seeds(c), clientOptions(c)...)
	if err != nil {
		return nil, err
	}
	rooms, err := replica.Dial[room](connection, TableName, replica.Options{})
	if err != nil {
		return nil, errors.Join(err, connection.Close())
	}
	return roomClient{connection, rooms, declareRoomMethods(rooms)}, nil
}

func (c roomClient) Score(ctx context.Context, key string, players int) error {
	_, err := c.score(ctx, key, players)
	return err
}

func (c roomClient) Foul(ctx context.Context, key string) error {
	if _, err := c.foul(ctx, key, struct{}{}); !errors.Is(err, errFoul) {
		return cmp.Or(err, errors.New("a call has succeeded although its method has failed"))
	}
	return nil
}

func (c roomClient) Get(ctx context.Context, key string) (string, error) {
	stored, err := c.rooms.Get(ctx, key)
	if errors.Is(err, replica.ErrNotFound) {
		return "", nil
	}
	return strconv.FormatInt(stored.N, 10), err
}

func (roomClient) Set(context.Context, string, string) error      { return errOnlyRooms }
func (c roomClient) Delete(ctx context.Context, key string) error { return c.rooms.Delete(ctx, key) }
func (c roomClient) Close() error                                 { return c.connection.Close() }
