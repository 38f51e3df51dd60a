#!/usr/bin/env bash
# Software: github.com/kvtools/valkeyrie v1.0.0; Go 1.26.
# Expected: testsuite.RunTestCommon fails for a store whose LastIndex is always 0, because it asserts
#   "assert.NotEqual(t, pair.LastIndex, 0)" after each Put.
# Observed: it passes. The assertion compares a uint64 with an int, and testify never finds those equal.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and
# fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS=-mod=mod

cat >go.mod <<'MOD'
module example.com/program

go 1.26.0

require github.com/kvtools/valkeyrie v1.0.0
MOD
cat >store_test.go <<'GO'
package program

import (
	"context"
	"maps"
	"strings"
	"testing"

	"github.com/kvtools/valkeyrie/store"
	"github.com/kvtools/valkeyrie/testsuite"
)

// mapStore has the methods that RunTestCommon calls. It never sets LastIndex.
type mapStore struct {
	store.Store
	values map[string][]byte
}

func (s mapStore) Put(_ context.Context, key string, value []byte, _ *store.WriteOptions) error {
	s.values[key] = value
	return nil
}

func (s mapStore) Get(_ context.Context, key string, _ *store.ReadOptions) (*store.KVPair, error) {
	value, ok := s.values[key]
	if !ok {
		return nil, store.ErrKeyNotFound
	}
	return &store.KVPair{Key: key, Value: value, LastIndex: 0}, nil
}

func (s mapStore) Exists(_ context.Context, key string, _ *store.ReadOptions) (bool, error) {
	_, ok := s.values[key]
	return ok, nil
}

func (s mapStore) Delete(_ context.Context, key string) error {
	delete(s.values, key)
	return nil
}

func (s mapStore) List(_ context.Context, directory string, _ *store.ReadOptions) ([]*store.KVPair, error) {
	directory = strings.TrimSuffix(directory, "/")
	if _, ok := s.values[directory]; !ok {
		return nil, store.ErrKeyNotFound
	}
	var pairs []*store.KVPair
	for key, value := range s.values {
		if strings.HasPrefix(key, directory+"/") {
			pairs = append(pairs, &store.KVPair{Key: key, Value: value, LastIndex: 0})
		}
	}
	return pairs, nil
}

func (s mapStore) DeleteTree(_ context.Context, directory string) error {
	maps.DeleteFunc(s.values, func(key string, _ []byte) bool { return strings.HasPrefix(key, directory+"/") })
	return nil
}

func TestStoreWithoutIndexes(t *testing.T) {
	testsuite.RunTestCommon(t, mapStore{values: make(map[string][]byte)})
}
GO

want="--- PASS: TestStoreWithoutIndexes"
got=$(go test -v . | grep -Eo '^--- [A-Z]+: [A-Za-z]+' || true)
echo "$got"
if [ "$got" != "$want" ]; then
	echo "this is new; it was: $want"
	exit 1
fi
