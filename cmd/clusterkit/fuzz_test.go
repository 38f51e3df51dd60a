package main

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// FuzzCommandLine checks that the parser handles any command line in bounded memory,
// and that its errors have a message. It does not run the commands.
func FuzzCommandLine(f *testing.F) {
	for _, s := range []string{
		"status --addr 127.0.0.1:1", "key --addr :1 k", "watch", "inspect --data-dir /x --json",
		"recover --data-dir /x --node-id n", "--help", "status --addr=a --addr=b", "-x", "status\n--json",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, line string) {
		args := strings.Split(line, " ")
		var out bytes.Buffer
		parser, err := newParser(&out, &out)
		if err != nil {
			t.Fatal(err)
		}
		// The extra 4096 bytes allow for --help, which allocates for every command and flag.
		fuzz.CheckAllocations(t, 4096+len(line), 1000, func() {
			out.Reset()
			defer func() {
				if p := recover(); p != nil {
					if _, ok := p.(exitPanic); !ok {
						panic(p)
					}
				}
			}()
			if _, err := parser.Parse(args); err != nil && err.Error() == "" {
				t.Errorf("%q was rejected with an empty error", args)
			}
		})
	})
}

// FuzzStream checks that watch processes any event stream in bounded memory, and then returns an error.
func FuzzStream(f *testing.F) {
	f.Add([]byte("id: 4\nevent: topology\ndata: " +
		"{\"version\":4,\"snapshot\":true,\"cluster\":{\"id\":\"c\",\"name\":\"demo\"}," +
		"\"nodes\":[{\"id\":\"a\",\"status\":\"active\"}]," +
		"\"partitions\":[{\"id\":\"partition-0\",\"state\":\"healthy\"," +
		"\"replicas\":[{\"node\":\"a\",\"state\":\"learner\"}]," +
		"\"move\":{\"from\":\"a\"}}]}\n\n" +
		"id: 5\nevent: topology\ndata: " +
		"{\"version\":5,\"cluster\":{\"id\":\"c\"},\"removed_nodes\":[\"a\",\"b\"]," +
		"\"nodes\":null," +
		"\"partitions\":[{\"id\":\"partition-9\"}]}\n\n"))
	f.Add([]byte("event: leader\ndata: {\"leader_id\":\"a\",\"term\":3}\n\nevent: compacted\ndata: " +
		"{\"from\":3,\"version\":7}\n\n"))
	f.Add([]byte("event: topology\ndata: {}\n\n"))
	f.Add([]byte("data: a\ndata: b\n\n: x\n\nevent:topology\ndata:7\n\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		show := func() error {
			printer := &changePrinter{out: io.Discard, now: func() time.Time { return time.Time{} }}
			return adminclient.ReadEvents(bytes.NewReader(b), printer.handleEvent)
		}
		if err := show(); err == nil {
			t.Error("got nil at the end of the stream, want an error")
		}
		fuzz.CheckAllocations(t, len(b), 500, func() { _ = show() })
	})
}

// FuzzPrintResponses checks that printing any decodable response does not panic.
func FuzzPrintResponses(f *testing.F) {
	f.Add([]byte(
		`{"name":"demo","version":4,"nodes":[{"id":"a","ip":"h:1","status":"down","down_reason":"crash","leader":true}],"partition_states":{"healthy":3},"primaries":{"min":1,"max":2,"imbalance":1.5}}`))
	f.Add([]byte(
		`{"key":"k","partition":{"id":"partition-0","state":"healthy"},"primary":{"id":"a","status":"down"},"replicas":[{"id":"b"},{}]}`))
	f.Add([]byte(`{"nodes":[{}],"partition_states":{"":-1}}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var s clusterStatus
		if json.Unmarshal(b, &s) == nil {
			printStatus(io.Discard, s)
		}
		var k keyJSON
		if json.Unmarshal(b, &k) == nil {
			printKey(io.Discard, k)
		}
	})
}
