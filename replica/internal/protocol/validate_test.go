package protocol

import (
	"slices"
	"strconv"
	"strings"
	"testing"
)

// The first five names are the examples in the Redis Cluster specification.
func TestHashTag_FollowsRedisCluster(t *testing.T) {
	for name, tag := range map[string]string{
		"{user1000}.following": "user1000",
		"{user1000}.followers": "user1000",
		"foo{}{bar}":           "",
		"foo{{bar}}zap":        "{bar",
		"foo{bar}{zap}":        "bar",
		"{}foo":                "",
		"":                     "",
		"foo":                  "",
		"foo{bar":              "",
		"foo}bar":              "",
		"}foo{":                "",
		"}{foo}":               "foo",
	} {
		want := tag
		if tag == "" {
			want = name
		}
		if got, tagged := HashTag(name); got != want || tagged != (tag != "") {
			t.Errorf("HashTag(%q) = %q, %v, want %q, %v", name, got, tagged, want, tag != "")
		}
	}
}

// validRequest returns a request that is valid for the operation.
func validRequest(op Op) *Request {
	r := &Request{Op: op, Keys: []Key{{}}, Write: Write{Calls: []Call{{}}}}
	if op == OpReadLogs {
		r.PartitionCount, r.Logs = 1, Logs{Positions: []LogPosition{{}}, MaxBytes: 1}
	}
	if op == OpWrite {
		r.Write.Mutations = []Mutation{{}}
		r.Write.Reads = []Read{{}}
	}
	return r
}

func statusOf(r *Request) Status {
	if err := r.Validate(); err != nil {
		return err.Status
	}
	return StatusOK
}

func TestValidate_AcceptsEachLimitAndNoMore(t *testing.T) {
	text := func(n int) string { return strings.Repeat("x", n) }
	for name, test := range map[string]struct {
		op    Op
		limit int
		set   func(r *Request, n int)
	}{
		"keys":         {OpGet, MaxItems, func(r *Request, n int) { r.Keys = make([]Key, n) }},
		"table":        {OpGet, MaxTableBytes, func(r *Request, n int) { r.Keys[0].Table = text(n) }},
		"key":          {OpGetStale, MaxKeyBytes, func(r *Request, n int) { r.Keys[0].Name = text(n) }},
		"prefix":       {OpChanges, MaxKeyBytes, func(r *Request, n int) { r.Range.Prefix = text(n) }},
		"start":        {OpScan, MaxKeyBytes + 1, func(r *Request, n int) { r.Range.Start = text(n) }},
		"argument":     {OpMethod, MaxValueBytes, func(r *Request, n int) { r.Method.Argument = make([]byte, n) }},
		"method scope": {OpMethod, MaxKeyBytes, func(r *Request, n int) { r.Write.Scope.Name = text(n) }},
		"read key":     {OpWrite, MaxKeyBytes, func(r *Request, n int) { r.Write.Reads[0].Key.Name = text(n) }},
		"written key":  {OpWrite, MaxKeyBytes, func(r *Request, n int) { r.Write.Mutations[0].Key.Name = text(n) }},
		"value": {OpWrite, MaxValueBytes, func(r *Request, n int) {
			r.Write.Mutations[0].Value = make([]byte, n)
		}},
		"result": {OpWrite, MaxValueBytes, func(r *Request, n int) { r.Write.Calls[0].Result = make([]byte, n) }},
		"reads":  {OpWrite, MaxItems, func(r *Request, n int) { r.Write.Reads = make([]Read, n) }},
		"idempotency key": {OpWrite, MaxIdempotencyKeyBytes, func(r *Request, n int) {
			r.Write.Calls[0].IdempotencyKey = text(n)
		}},
		"ranges": {OpWrite, MaxPrefixReads, func(r *Request, n int) {
			r.Write.Reads = slices.Repeat([]Read{{IsRange: true}}, n)
		}},
		"calls": {OpWrite, MaxItems, func(r *Request, n int) {
			r.Write.Calls = make([]Call, n)
			for i := range n {
				copy(r.Write.Calls[i].ID[:], strconv.Itoa(i))
			}
		}},
		"mutations": {OpWrite, MaxItems, func(r *Request, n int) {
			r.Write.Mutations = make([]Mutation, n)
			for i := range n {
				r.Write.Mutations[i].Key.Name = strconv.Itoa(i)
			}
		}},
		"size": {OpWrite, MaxWriteBytes, func(r *Request, n int) {
			value := make([]byte, MaxValueBytes)
			r.Write.Mutations = []Mutation{{}}
			for _, name := range []string{"a", "b", "c"} {
				r.Write.Mutations = append(r.Write.Mutations, Mutation{Key: Key{Name: name}, Value: value})
			}
			r.Write.Mutations[0].Value = value[:n-r.Write.Size()]
		}},
	} {
		for excess, want := range []Status{StatusOK, StatusTooLarge} {
			r := validRequest(test.op)
			test.set(r, test.limit+excess)
			if got := statusOf(r); got != want {
				t.Errorf("%s at %d: got status %d, want %d", name, test.limit+excess, got, want)
			}
		}
	}
}

func TestValidate_RejectsMalformedRequests(t *testing.T) {
	for name, test := range map[string]struct {
		op     Op
		damage func(r *Request)
	}{
		"no operation":      {OpGet, func(r *Request) { r.Op = 0 }},
		"unknown operation": {OpGet, func(r *Request) { r.Op = OpReadLogs + 1 }},
		"logs without room": {OpReadLogs, func(r *Request) { r.Logs.MaxBytes = 0 }},
		"a log twice":       {OpReadLogs, func(r *Request) { r.Logs.Positions = make([]LogPosition, 2) }},
		"no such log":       {OpReadLogs, func(r *Request) { r.Logs.Positions = []LogPosition{{Partition: 1}} }},
		"truncated replay": {OpWrite, func(r *Request) {
			r.Write.Reads, r.Write.Mutations, r.Write.Scope.Table = nil, nil, "m"
			r.Write.Log = LogChange{Kind: LogReplay, Data: []byte{1, 5}}
		}},
		"NUL in a table":         {OpGet, func(r *Request) { r.Keys[0].Table = "a\x00" }},
		"NUL in a scanned table": {OpScan, func(r *Request) { r.Range.Table = "\x00" }},
		"update without a key":   {OpGetForUpdate, func(r *Request) { r.Keys = nil }},
		"watch with two keys":    {OpWatchKey, func(r *Request) { r.Keys = make([]Key, 2) }},
		"describe without a key": {OpDescribe, func(r *Request) { r.Keys = nil }},
		"method without a key":   {OpMethod, func(r *Request) { r.Keys = nil }},
		"method with two calls":  {OpMethod, func(r *Request) { r.Write.Calls = []Call{{}, {ID: CallID{1}}} }},
		"method with a read":     {OpMethod, func(r *Request) { r.Write.Reads = []Read{{}} }},
		"method with a mutation": {OpMethod, func(r *Request) { r.Write.Mutations = []Mutation{{}} }},
		"write without a call":   {OpWrite, func(r *Request) { r.Write.Calls = nil }},
		"repeated call ID":       {OpWrite, func(r *Request) { r.Write.Calls = make([]Call, 2) }},
		"repeated key":           {OpWrite, func(r *Request) { r.Write.Mutations = make([]Mutation, 2) }},
		"unknown condition":      {OpWrite, func(r *Request) { r.Write.Mutations[0].Condition = IfExists + 1 }},
		"condition of a method":  {OpMethod, func(r *Request) { r.Method.Condition = IfExists + 1 }},
		"negative TTL":           {OpWrite, func(r *Request) { r.Write.Mutations[0].TTL = NoTTL - 1 }},
		"long TTL":               {OpWrite, func(r *Request) { r.Write.Mutations[0].TTL = MaxTTL + 1 }},
		"negative remaining":     {OpWrite, func(r *Request) { r.Write.Mutations[0].Remaining = -1 }},
		"negative deadline":      {OpWrite, func(r *Request) { r.Write.Mutations[0].Deadline = -1 }},
		"deadline without TTL":   {OpWrite, func(r *Request) { r.Write.Mutations[0].Deadline = 1 }},
		"long remaining":         {OpWrite, func(r *Request) { r.Write.Mutations[0].Remaining = MaxTTL + 1 }},
		"negative partition":     {OpGet, func(r *Request) { r.Partition = -1 }},
		"negative fence":         {OpWrite, func(r *Request) { r.Write.Calls[0].Fence.Partition = -1 }},
		"repeated idempotency key": {OpWrite, func(r *Request) {
			r.Write.Calls = []Call{{IdempotencyKey: "k"}, {ID: CallID{1}, IdempotencyKey: "k"}}
		}},
	} {
		r := validRequest(test.op)
		if err := r.Validate(); err != nil {
			t.Errorf("%s: the undamaged request is invalid: %v", name, err)
		}
		test.damage(r)
		if got := statusOf(r); got != StatusInvalid {
			t.Errorf("%s: got status %d, want StatusInvalid", name, got)
		}
	}
}

func TestValidate_AllowsOneChangeOfTheScopePerCall(t *testing.T) {
	other := Mutation{Key: Key{Name: "other"}}
	for name, test := range map[string]struct {
		mutations []Mutation
		want      Status
	}{
		"one per call":  {[]Mutation{{}, {Delete: true}, {}}, StatusOK},
		"too many":      {[]Mutation{{}, {}, {}, {}}, StatusInvalid},
		"a condition":   {[]Mutation{{Condition: IfAbsent}, {}}, StatusInvalid},
		"a second key":  {[]Mutation{{}, {}, other}, StatusInvalid},
		"not the scope": {[]Mutation{other, other}, StatusInvalid},
	} {
		r := validRequest(OpWrite)
		r.Write.Calls = []Call{{ID: CallID{1}}, {ID: CallID{2}}, {ID: CallID{3}}}
		r.Write.Mutations = test.mutations
		if got := statusOf(r); got != test.want {
			t.Errorf("%s: got status %d, want %d", name, got, test.want)
		}
	}
}

func TestValidate_RefusesChangesInReverse(t *testing.T) {
	request := Request{Op: OpChanges, Range: Range{Table: "t", Reverse: true}}
	if err := request.Validate(); err == nil || err.Status != StatusInvalid {
		t.Errorf("got %v, want StatusInvalid", err)
	}
}
