// Package check is internal to ClusterKit, and may change with any release. It verifies safety
// properties: linearizability, durability of acknowledged writes, exclusive ownership of
// partitions, and agreement of replicas.
package check

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Errors of History.Check.
var (
	ErrNotLinearizable = errors.New("the history is not linearizable")
	ErrUndecided       = errors.New("the linearizability check timed out: use fewer clients or a shorter history")
)

// access is a read or write of one key. The value "" means that the key is absent.
type access struct {
	write      bool
	key, value string
}

// registers models each key as an independent register.
var registers = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := make(map[string][]porcupine.Operation)
		for _, op := range history {
			key := op.Input.(access).key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		a := input.(access)
		return a.write || a.value == state, a.value
	},
	DescribeOperation: func(input, _ any) string {
		a := input.(access)
		if a.write {
			return fmt.Sprintf("set %s %.40q", a.key, a.value)
		}
		return fmt.Sprintf("get %s = %.40q", a.key, a.value)
	},
}

// History records operations on keys that are initially absent. It is safe for concurrent use.
type History struct {
	start time.Time

	mu         sync.Mutex
	operations []porcupine.Operation
	succeeded  int
	failed     int
}

// NewHistory returns an empty history.
func NewHistory() *History { return &History{start: time.Now()} }

// Read calls read, records the result, and returns it. The value "" means that the key is absent.
func (h *History) Read(client int, key string, read func() (string, error)) (string, error) {
	call := time.Since(h.start)
	value, err := read()
	h.record(client, access{key: key, value: value}, call, err)
	return value, err
}

// Write calls write, records the result, and returns it. The value "" records a deletion. A failed
// write may take effect at any later time, unless its error matches cluster.ErrNotApplied.
func (h *History) Write(client int, key, value string, write func() error) error {
	call := time.Since(h.start)
	err := write()
	h.record(client, access{write: true, key: key, value: value}, call, err)
	return err
}

func (h *History) record(client int, a access, call time.Duration, err error) {
	op := porcupine.Operation{ClientId: client, Input: a, Call: int64(call), Return: int64(time.Since(h.start))}
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil {
		h.succeeded++
		h.operations = append(h.operations, op)
		return
	}
	h.failed++
	if a.write && !errors.Is(err, cluster.ErrNotApplied) {
		op.Return = math.MaxInt64
		h.operations = append(h.operations, op)
	}
}

// Counts returns the numbers of successful and failed operations.
func (h *History) Counts() (succeeded, failed int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.succeeded, h.failed
}

// Check returns nil if the history is linearizable, ErrNotLinearizable if it is not, and
// ErrUndecided if the search exceeds the timeout.
func (h *History) Check(timeout time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch porcupine.CheckOperationsTimeout(registers, h.operations, timeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		return ErrNotLinearizable
	default:
		return ErrUndecided
	}
}

// Save writes the history as text to prefix.txt and as a diagram to prefix.html.
func (h *History) Save(prefix string) error {
	textErr := os.WriteFile(prefix+".txt", []byte(h.String()), 0o600)
	h.mu.Lock()
	defer h.mu.Unlock()
	_, info := porcupine.CheckOperationsVerbose(registers, h.operations, time.Minute)
	return errors.Join(textErr, porcupine.VisualizePath(registers, info, prefix+".html"))
}

// String lists the operations in the order of their calls.
func (h *History) String() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	slices.SortFunc(h.operations, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	var text strings.Builder
	for _, op := range h.operations {
		end := "unknown"
		if op.Return != math.MaxInt64 {
			end = time.Duration(op.Return).String()
		}
		description := registers.DescribeOperation(op.Input, nil)
		fmt.Fprintf(&text, "%3d %14v %14s %s\n", op.ClientId, time.Duration(op.Call), end, description)
	}
	return text.String()
}
