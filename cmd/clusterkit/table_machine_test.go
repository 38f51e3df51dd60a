package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// startMachineNode fakes a cluster whose state machine "ledger" has stopped on node-1, and is copied to node-2.
// The indexes are above 2^53, where a float64 would round them.
func startMachineNode(t *testing.T) (addr string) {
	const (
		ledger   = `"name":"ledger","kind":"state_machine","bytes":3072,"log_bytes":2048,"writes_per_second":7`
		snapshot = `{"partition":"partition-3","node":"node-2","machine":"ledger","bytes":4096,"bytes_left":1024,` +
			`"seconds_left":2}`
	)
	respond := func(body string) http.HandlerFunc { return respondWith(http.StatusOK, "application/json", body) }
	return startFakeNode(t, map[string]http.HandlerFunc{
		"/tables": respond(`{"tables":[{` + ledger + `}],"copies":[` + snapshot + `]}`),
		"/tables/ledger": respond(`{` + ledger + `,"version":1,"supported_versions":{"node-1":2},"replicas":[` +
			`{"partition":3,"node":"node-1","primary":true,"phase":"stopped","applied":"4611686018427387905",` +
			`"failed_command":"4611686018427387907","problem":"a bug"},` +
			`{"partition":3,"node":"node-2","phase":"copying","copy":` + snapshot + `}]}`),
		"/partitions": respond(`{"count":1,"partitions":[{"id":"partition-3"}]}`),
		"/status": respondWithStatus(`"tables":{"tables":[{` + ledger + `}],"copies":[` + snapshot + `]},` +
			`"problems":[{"kind":"machine_stopped","subject":{"node":"node-1","name":"ledger"}}],` +
			`"problems":[{"message":"ledger has stopped"}]`),
		"/verify": respondWith(http.StatusOK, "application/x-ndjson", `{"done":true,"uncompared_machines":["ledger"]}`),
	})
}

func TestCommands_ShowStateMachines(t *testing.T) {
	t.Parallel()
	addr := startMachineNode(t)
	for command, want := range map[string][]string{
		"status": {
			"ledger has stopped", "machine     ledger: about 3.0 KiB of state, about 2.0 KiB of log\n",
			`"ledger" of partition-3 to node-2: 1.0 KiB of 4.0 KiB left, about 2s`,
		},
		"table list": {"state machine", "3.0 KiB"},
		"table describe ledger": {
			"up to 2 by node-1",
			"commands/s", "2.0 KiB", "node-1 (primary)", "4611686018427387905", "stopped: a bug", "copying: 1.0 KiB of",
		},
		"table describe ledger -o json":        {`"4611686018427387905"`},
		"table drop ledger":                    {`State machine "ledger" has about 3.0 KiB of state`},
		"promote node-1 partition-3 --dry-run": {"cannot apply command 4611686018427387907: a promotion does not"},
		"verify":                               {`"ledger" were not compared`, "Everything else is intact"},
	} {
		code, stdout, stderr := runCLI(t.Context(), append(strings.Fields(command), "--addr", addr)...)
		wantContains(t, command, stdout+stderr, want...)
		if command == "verify" && code != exitOK {
			t.Errorf("a machine without a checksum gives the exit status %d", code)
		}
	}
}

func TestDescribeDiscard_SaysWhereTheMachineStarts(t *testing.T) {
	for synced, want := range map[uint64]string{0: "start empty", 700: "saved at command 700"} {
		got := describeDiscard(tableapi.MachineReplica{Phase: "copying", Synced: synced})
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}
