package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// maxTTL is the longest TTL in the random workloads.
const maxTTL = 1500 * ms

// work runs random operations on the keys in hot until the simulation stops.
func (c *client) work(hot []int, pause time.Duration) {
	operations := []func(key int){
		c.writeKey, c.writeKey, c.writeKey, c.writeKey, c.readKeys, c.readKeys, c.readStale,
		func(key int) { c.update(key) }, c.transact, c.transact, c.scan,
	}
	c.timeout = pick(c.simulation, 100*ms, 400*ms, 1200*ms)
	for !c.stopping {
		// Bursts make operations overlap, and pauses leave time for the faults.
		c.sleep(pause - c.now%pause + c.between(0, 2*ms))
		for range 1 + c.random.IntN(3) {
			pick(c.simulation, operations...)(pick(c.simulation, hot...))
		}
		if c.chance(0.01) {
			c.misroute(pick(c.simulation, hot...))
		}
	}
}

func (c *client) randomMutation(key int) protocol.Mutation {
	m := protocol.Mutation{Key: c.keys[key], Delete: c.chance(0.2), TTL: protocol.NoTTL}
	if m.Delete {
		return m
	}
	padding := pick(c.simulation, 0, 0, 0, 10, 100, min(c.segmentBytes/16, 1500))
	m.Value = append(fmt.Append(nil, c.scheduled), strings.Repeat(".", padding)...)
	if c.chance(0.3) {
		m.TTL = c.between(ms, maxTTL) >> c.random.IntN(6)
		if c.chance(0.1) {
			m.Remaining = c.between(1, m.TTL)
		}
		if c.maxSkew > 0 && c.chance(0.5) {
			c.useWallClock(&m)
		}
	}
	return m
}

// randomCall returns calls with idempotency keys and fences.
func (c *client) randomCall(key, count int) *call {
	w := c.newCall(key, count)
	for i := range w.calls {
		call := &w.calls[i]
		call.Failed = i > 0 && c.chance(0.2)
		if c.chance(0.15) {
			call.IdempotencyKey = fmt.Sprint(key, i, int(c.now/time.Second))
			call.Fingerprint = pick[uint64](c.simulation, 1, 1, 1, 2)
			if c.segmentBytes >= 1<<18 && c.chance(0.2) {
				w.resultBytes = protocol.MaxRememberedResultBytes
			}
		}
		if c.chance(0.05) {
			fenced := pick(c.simulation, c.view.Partitions...)
			call.Fence = protocol.Fence{Partition: fenced.Index, Epoch: fenced.Epoch - uint64(c.random.IntN(2))}
		}
	}
	return w
}

func (c *client) writeKey(key int) {
	m := c.randomMutation(key)
	m.Condition = pick(c.simulation,
		protocol.Always, protocol.Always, protocol.IfAbsent, protocol.IfExists, protocol.IfRevision)
	if m.Condition == protocol.IfRevision {
		if response := c.get(key); response.Status == protocol.StatusOK {
			m.Revision = response.Records[0].Revision
		}
	}
	c.write(c.randomCall(key, 1), attempt{Write: protocol.Write{Mutations: []protocol.Mutation{m}}})
}

// neighbors returns the keys that have the same hash tag or name as key, including key.
func (s *simulation) neighbors(key int) (keys []int) {
	for other, hash := range s.hashes[:s.dataKeys] {
		if hash == s.hashes[key] {
			keys = append(keys, other)
		}
	}
	return keys
}

func (c *client) someNeighbors(key int) []protocol.Key {
	keys := []protocol.Key{c.keys[key]}
	for range c.random.IntN(4) {
		keys = append(keys, c.keys[pick(c.simulation, c.neighbors(key)...)])
	}
	return keys
}

func (c *client) readKeys(key int) {
	c.read(key, protocol.Request{Op: protocol.OpGet, Keys: c.someNeighbors(key)})
}

func (c *client) readStale(key int) {
	if c.keys[key].Table == primaryOnlyTable {
		return
	}
	barrier := c.read(key, protocol.Request{Op: protocol.OpGet})
	c.read(key, protocol.Request{Op: protocol.OpGetStale, Keys: c.someNeighbors(key), After: barrier.Position})
}

func (c *client) misroute(key int) {
	request := protocol.Request{Op: protocol.OpGet, Keys: c.keys[key : key+1]}
	if tag, tagged := protocol.HashTag(c.keys[key].Name); tagged {
		request = protocol.Request{Op: protocol.OpScan, Range: protocol.Range{Table: mainTable}}
		request.Range.Prefix = "{" + tag + "}"
	}
	c.route(&request, key)
	if request.PartitionCount > 1 {
		request.Partition = (request.Partition + 1) % request.PartitionCount
		c.send(&request, &exchange{misrouted: true})
	}
}

// observe adds the result of reading one key to an attempt.
func (c *client) observe(a *attempt, key int, response *protocol.Response) {
	a.Reads = append(a.Reads, protocol.Read{Key: c.keys[key], Index: response.ReadIndex})
	a.observed = append(a.observed, observation{key: key, revision: response.Records[0].Revision})
}

// update runs a read-modify-write cycle for one or more calls. It returns the number of conflicts.
func (c *client) update(key int) (conflicts int) {
	w := c.randomCall(key, pick(c.simulation, 1, 1, 2, 3))
	for ; conflicts < 3; conflicts++ {
		lock := protocol.Request{Op: protocol.OpGetForUpdate, Keys: c.keys[key : key+1]}
		if conflicts > 0 {
			lock = c.priorityRequest(key, protocol.Read{Key: c.keys[key]})
		}
		response := c.read(key, lock)
		if response.Status != protocol.StatusOK || c.chance(c.jitter) {
			break
		}
		write := protocol.Write{ReadEpoch: response.Epoch, LockID: response.LockID}
		a := attempt{Write: write, token: response.Revision}
		c.observe(&a, key, &response)
		if c.chance(0.9) {
			a.Mutations = []protocol.Mutation{c.randomMutation(key)}
			// The other calls of the round have stored values before.
			for i := range len(w.calls) - 1 {
				earlier := protocol.Mutation{Key: c.keys[key], Value: []byte{byte(i)}, TTL: time.Duration(i) * ms}
				a.Mutations = append([]protocol.Mutation{earlier}, a.Mutations...)
			}
		}
		if c.write(w, a).Status != protocol.StatusConflict {
			break
		}
	}
	return conflicts
}

// transact reads keys and ranges with one hash tag, and writes others. The oracle verifies every read
// against the state before the commit, which covers any invariant that the function might keep.
func (c *client) transact(key int) {
	keys := c.neighbors(key)
	var a attempt
	scope := key
	if tag, tagged := protocol.HashTag(c.keys[key].Name); tagged {
		scope = c.keyIndexes[protocol.Key{Name: "{" + tag + "}"}]
		if c.chance(0.3) {
			lock := c.priorityRequest(scope, c.randomClaim(key))
			a.LockID = c.read(scope, lock).LockID
		}
	}
	for i := range 1 + c.random.IntN(3) {
		var response protocol.Response
		other := pick(c.simulation, keys...)
		if a.LockID != 0 && c.chance(0.7) {
			// A claim may also cover an earlier read, for which it proves nothing.
			extension := c.priorityRequest(scope, c.randomClaim(other))
			extension.LockID = a.LockID
			extension.Priority.Duration = 0
			c.read(scope, extension)
		}
		if tag, tagged := protocol.HashTag(c.keys[other].Name); tagged && c.chance(0.4) {
			response = c.readRange(&a, other, "{"+tag+"}")
		} else if response = c.get(other); response.Status == protocol.StatusOK {
			c.observe(&a, other, &response)
		}
		if response.Status != protocol.StatusOK || (i > 0 && response.Epoch != a.ReadEpoch) {
			return
		}
		a.ReadEpoch = response.Epoch
	}
	if c.chance(c.jitter) {
		c.sleep(c.between(0, time.Second))
	}
	c.random.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	for _, other := range keys[:min(c.random.IntN(4), len(keys))] {
		a.Mutations = append(a.Mutations, c.randomMutation(other))
	}
	c.write(c.newCall(scope, 1), a)
}

// longestPriority is the longest Priority.Duration that a client asks for.
const longestPriority = 250 * ms

// priorityRequest returns a request for a lock with priority.
func (c *client) priorityRequest(scope int, claim protocol.Read) protocol.Request {
	c.claimed.Add(claim, 0)
	return protocol.Request{
		Op: protocol.OpGetForUpdate, Keys: c.keys[scope : scope+1], LockID: c.random.Uint64() | 1,
		Priority: protocol.Priority{
			Claims: []protocol.Read{claim}, Duration: c.between(ms, longestPriority),
			MaxWait: pick(c.simulation, 0, 0, 100*ms),
		},
	}
}

// randomClaim returns a key with a hash tag, or a range that has it.
func (c *client) randomClaim(key int) protocol.Read {
	k := c.keys[key]
	if c.chance(0.5) {
		return protocol.Read{Key: k}
	}
	tag, _ := protocol.HashTag(k.Name)
	return protocol.Read{
		Key: protocol.Key{Table: k.Table, Name: "{" + tag + "}"}, IsRange: true,
		Start: pick(c.simulation, "", k.Name), End: pick(c.simulation, "", k.Name),
	}
}

// readRange reads one page that starts at key, and adds it to an attempt.
func (c *client) readRange(a *attempt, key int, prefix string) protocol.Response {
	table := c.keys[key].Table
	start := pick(c.simulation, "", c.keys[key].Name)
	r := protocol.Range{Table: table, Prefix: prefix, Start: start, Reverse: c.chance(0.5), Limit: c.random.IntN(3)}
	response := c.read(key, protocol.Request{Op: protocol.OpScan, Range: r})
	read := r.ReadUntil(r.NextStart(&response))
	read.Index = response.ReadIndex
	a.Reads = append(a.Reads, read)
	for _, other := range c.neighbors(key) {
		k := c.keys[other]
		if k.Table != table || k.Name < read.Start || (read.End != "" && k.Name >= read.End) {
			continue
		}
		o := observation{key: other}
		if i := slices.IndexFunc(response.Records, func(r protocol.Record) bool { return r.Name == k.Name }); i >= 0 {
			o.revision = response.Records[i].Revision
		}
		a.observed = append(a.observed, o)
	}
	return response
}

func (c *client) randomRange(key int) protocol.Range {
	k := c.keys[key]
	return protocol.Range{Table: k.Table, Prefix: k.Name[:c.random.IntN(len(k.Name)+1)], KeysOnly: c.chance(0.2)}
}

// scan pages through the partition of a key. After a split it continues in the child that has the key.
func (c *client) scan(key int) {
	r := c.randomRange(key)
	r.Limit = c.random.IntN(5)
	r.Reverse = c.chance(0.5)
	for range 6 {
		response := c.read(key, protocol.Request{Op: protocol.OpScan, Range: r})
		if response.Status != protocol.StatusOK || !response.More {
			return
		}
		r.Start = r.NextStart(&response)
	}
}

func (c *client) watchKey(key int) {
	c.timeout = pick(c.simulation, 1600*ms, 4*time.Second)
	request := protocol.Request{Op: protocol.OpWatchKey, Keys: c.keys[key : key+1]}
	for !c.stopping {
		request.NoWait = c.chance(0.1)
		if response := c.read(key, request); len(response.Records) > 0 {
			request.Revision = response.Records[0].Revision
		}
		c.sleep(c.delay(c.between(0, ms), time.Second))
	}
}

// watchPrefix follows the changes in the partition of a key, and keeps its cursor across splits.
func (c *client) watchPrefix(key int) {
	c.timeout = pick(c.simulation, 1600*ms, 4*time.Second)
	request := protocol.Request{Op: protocol.OpChanges, Range: c.randomRange(key)}
	if c.chance(0.5) {
		other := pick(c.simulation, c.keys...).Name
		prefixes := []string{c.keys[key].Name, other[:len(other)-1]}
		request.Filter = protocol.NewPrefixFilter(slices.Values(prefixes), len(prefixes))
	}
	var cursors []replog.Position
	for !c.stopping {
		cursors = append(cursors, request.After)
		if c.chance(0.1) {
			request.After = pick(c.simulation, cursors...) // An old cursor reads the history of the table.
		}
		request.NoWait = c.chance(0.1)
		response := c.read(key, request)
		if response.Status == protocol.StatusCompacted || response.Status == protocol.StatusTableDropped {
			response = c.read(key, protocol.Request{Op: protocol.OpScan, Range: request.Range})
		}
		if response.Status == protocol.StatusOK {
			request.After = response.Position
		}
		c.sleep(c.delay(2*ms, time.Second))
	}
}
