package worklist

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestQueue_AgreesWithAListWithoutDuplicates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var queue Queue
		var model []int
		indexes := rapid.SampledFrom([]int{0, 1, 2, 3, 4000})
		t.Repeat(map[string]func(*rapid.T){
			"push": func(t *rapid.T) {
				index := indexes.Draw(t, "index")
				isNew := !slices.Contains(model, index)
				if isNew {
					model = append(model, index)
				}
				if added := queue.Push(index); added != isNew {
					t.Fatalf("Push reports %t, want %t", added, isNew)
				}
			},
			"pop": func(t *rapid.T) {
				if len(model) == 0 {
					t.Skip("the queue is empty")
				}
				if peeked, popped := queue.Peek(), queue.Pop(); peeked != model[0] || popped != model[0] {
					t.Fatalf("peeked %d and popped %d from %v", peeked, popped, model)
				}
				model = model[1:]
			},
			"": func(t *rapid.T) {
				hasTwo := queue.Any(func(index int) bool { return index == 2 })
				if queue.Len() != len(model) || hasTwo != slices.Contains(model, 2) {
					t.Fatalf("got %+v, want %v", queue.items, model)
				}
			},
		})
	})
}
