package call

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestProtocol_NeverChanges(t *testing.T) {
	golden.Constants(t, "testdata/v1-constants.golden", "protocol.go", "protocol", "status")
	h := header{name: "add", codecs: "cbor,raw", trace: []byte("{}"), version: 300}
	batch, _ := appendRequest(nil, h, []*Item{{Key: "a", Argument: []byte{1}}, {Key: "bc", Argument: []byte{2, 3}}})
	h.partitions = 16
	query, _ := appendRequest(nil, h, []*Item{{Argument: []byte{1}, partition: 3}, {partition: 9}})
	failure := encodeError(fmt.Errorf("add: %w", errors.New("full")))
	response := encodeResponse([]task{{status: statusDone, body: []byte{4}}, {status: statusFailed, body: failure}})
	golden.Binary(t, "testdata/v1-messages.golden", batch, query, response[0])
}

func TestProtocol_RequestsComeBackEqualAndPartsAreRefused(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := header{name: "add", codecs: "cbor,raw", version: rapid.Uint64().Draw(t, "version")}
		h.partitions = rapid.SampledFrom([]int{0, 300}).Draw(t, "partitions")
		question := rapid.SliceOf(rapid.Byte()).Draw(t, "question")
		items := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) *Item {
			if h.partitions > 0 {
				return &Item{Argument: question, partition: rapid.IntRange(0, h.partitions-1).Draw(t, "partition")}
			}
			key := rapid.StringN(1, -1, -1).Draw(t, "key")
			return &Item{Key: key, Argument: rapid.SliceOf(rapid.Byte()).Draw(t, "item")}
		}), 1, -1).Draw(t, "items")
		request, used := appendRequest(nil, h, items)
		var pool slicePool[task]
		got, pooled, err := decodeRequest(request, &pool)
		tasks := *pooled
		if err != nil || used != len(items) || len(tasks) != used || got.name != h.name || got.version != h.version {
			t.Fatalf("decoded %+v, %d tasks, %v", got, len(tasks), err)
		}
		for i, task := range tasks {
			if item := items[i]; task.key != item.Key || task.partition != item.partition ||
				!bytes.Equal(task.argument, item.Argument) {
				t.Fatalf("task %d is %+v, want %+v", i, task, item)
			}
		}
		length := rapid.IntRange(0, len(request)-1).Draw(t, "length")
		if _, _, err := decodeRequest(request[:length], &pool); err == nil {
			t.Fatal("a part of the request was accepted")
		}
	})
}

func TestProtocol_AnyBytesAreSafeToDecode(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := rapid.SliceOf(rapid.ByteMax(8)).Draw(t, "bytes")
		if _, tasks, _ := decodeRequest(b, new(slicePool[task])); len(*tasks) > len(b) {
			t.Fatalf("%d bytes have %d tasks", len(b), len(*tasks))
		}
		items := []*Item{{}, {}}
		if decodeResponse([][]byte{b}, items) == nil && items[1].status > statusUnavailable {
			t.Fatalf("the status %d was accepted", items[1].status)
		}
		if decodeError(b) == nil {
			t.Fatal("the error is nil")
		}
	})
}
