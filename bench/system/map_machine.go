package system

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// MapMachine keeps the keys of each partition in a Go map, as the system dragonboat does with all keys.
var MapMachine = OfMachine("statemachine", openStringMap,
	func(_ context.Context, m *stringMap, key string) (string, error) { return m.Values[key], nil },
	func(c MachineClient[string, struct{}]) cluster.Client { return stringMapClient{c} })

const stringMapFile = "map.gob"

// stringMap is a state machine in memory. A command is the new value of its key, and "" deletes the key.
type stringMap struct {
	Index  uint64
	Values map[string]string
}

func openStringMap(dir string) (*stringMap, error) {
	m := &stringMap{Values: make(map[string]string)}
	file, err := os.Open(filepath.Join(dir, stringMapFile))
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	} else if err != nil {
		return nil, err
	}
	return m, errors.Join(gob.NewDecoder(file).Decode(m), file.Close())
}

func (m *stringMap) Applied() (uint64, error) { return m.Index, nil }

func (m *stringMap) Apply(c statemachine.Command[string]) (struct{}, error) {
	if c.Value == "" {
		delete(m.Values, c.Key)
	} else {
		m.Values[c.Key] = c.Value
	}
	m.Index = c.Index
	return struct{}{}, nil
}

func (m *stringMap) Snapshot() func(dir string) error {
	frozen := stringMap{Index: m.Index, Values: maps.Clone(m.Values)}
	return func(dir string) error {
		file, err := os.Create(filepath.Join(dir, stringMapFile))
		if err != nil {
			return err
		}
		return errors.Join(gob.NewEncoder(file).Encode(frozen), file.Close())
	}
}

// Checksum adds up a hash of each entry, so it need not sort the keys.
func (m *stringMap) Checksum() (sum uint64, _ error) {
	var entry []byte
	for key, value := range m.Values {
		entry = fmt.Appendf(entry[:0], "%d %s%s", len(key), key, value)
		hash := sha256.Sum256(entry)
		sum += binary.BigEndian.Uint64(hash[:])
	}
	return sum, nil
}

func (*stringMap) Close() error { return nil }

type stringMapClient struct {
	MachineClient[string, struct{}]
}

func (c stringMapClient) Set(ctx context.Context, key, value string) error {
	_, err := c.Propose(ctx, key, value)
	return markNotApplied(err)
}

func (c stringMapClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }
