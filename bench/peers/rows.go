package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/fxamacker/cbor/v2"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario/rows"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// rowStores are the peers of the subcommand rows. Redis Cluster is none, because it acknowledges a write before any
// replica has it.
var rowStores = []rows.Store{
	{
		System:   etcdSystem("etcd", toLeaderInBatches, "--max-txn-ops=20000", "--max-request-bytes=100000000"),
		Supports: func(r rows.Row) bool { return !r.UsesMachine() },
		Open:     openEtcd,
	},
	{
		System: dragonboatSystems[0],
		Supports: func(r rows.Row) bool {
			isGo := r.Interface != rows.HTTP && r.Interface != rows.CLI
			return isGo && slices.Contains([]string{"get", "set", "getmany", "propose", "ask"}, r.Feature)
		},
		Open: openDragonboat,
	},
}

func openDragonboat(_ context.Context, t *command.Trial, r rows.Row) (rows.Calls, error) {
	c := t.Client.(*rpcClient)
	read := func(ctx context.Context, keys []string) ([]string, error) {
		return call[[]string](ctx, c.pool, int(c.leader.Load()), "Get", keys)
	}
	write := func(ctx context.Context, pairs []Pair) error {
		_, err := call[struct{}](ctx, c.pool, int(c.leader.Load()), "Set", pairs)
		return err
	}
	return byteStore{Row: r, client: c, read: read, write: write}.calls(), nil
}

// byteStore has the calls of a Go program whose store knows only bytes. Like a table, it encodes a struct as CBOR.
type byteStore struct {
	rows.Row
	client cluster.Client
	// read returns a value for each key, and write stores pairs.
	read  func(ctx context.Context, keys []string) ([]string, error)
	write func(ctx context.Context, pairs []Pair) error
}

func (s byteStore) calls() rows.Calls {
	return rows.Calls{Get: s.get, Set: s.set, GetMany: s.getMany, SetMany: s.setMany}
}

func (s byteStore) get(ctx context.Context, key string) error {
	stored, err := s.client.Get(ctx, key)
	if err != nil {
		return err
	}
	return decodeValue(s.Row, stored)
}

func (s byteStore) set(ctx context.Context, key string, v rows.Value) error {
	stored, err := encodeValue(v)
	if err != nil {
		return err
	}
	return s.client.Set(ctx, key, stored)
}

func (s byteStore) getMany(ctx context.Context, keys []string) (int, error) {
	values, err := s.read(ctx, keys)
	for _, stored := range values {
		if err == nil {
			err = decodeValue(s.Row, stored)
		}
	}
	return len(values), err
}

func (s byteStore) setMany(ctx context.Context, keys []string, next func() rows.Value) error {
	pairs := make([]Pair, len(keys))
	for i, key := range keys {
		stored, err := encodeValue(next())
		if err != nil {
			return err
		}
		pairs[i] = Pair{key, stored}
	}
	return s.write(ctx, pairs)
}

var documentEncoder = sync.OnceValues(cbor.EncOptions{Time: cbor.TimeRFC3339Nano}.EncMode)

func encodeValue(v rows.Value) (string, error) {
	if v.Document == nil {
		return v.Text, nil
	}
	encoder, err := documentEncoder()
	if err != nil {
		return "", err
	}
	encoded, err := encoder.Marshal(v.Document)
	return string(encoded), err
}

// decodeValue returns an error unless the bytes are a value of the row.
func decodeValue(r rows.Row, stored string) error {
	if r.Entries == 0 {
		return r.CheckText(stored)
	}
	unmarshal := cbor.Unmarshal
	if strings.HasPrefix(stored, "{") { // A row has written it over HTTP or with etcdctl.
		unmarshal = json.Unmarshal
	}
	var document rows.Document
	err := unmarshal([]byte(stored), &document)
	return errors.Join(err, r.CheckDocument(document))
}
