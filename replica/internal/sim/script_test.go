package sim

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// TestScripts runs the stories in testdata/scripts. Each paragraph of a script has commands, a line "----", and the
// events that they have caused. Use -update to rewrite the events, and -seed 1 to see the simulator's whole trace.
//
// The nodes are n0, n1 and so on, and the keys are k0 to k7. Node i starts as the primary of partition i. A packet
// takes 1 ms, a sync of the log 0.3 ms, and a Raft command 1 ms. The nodes tick, and the planner runs, every 50 ms.
// SlowThreshold has its default of 10 ms. Only the commands set, get and run let time pass.
//
//	cluster [nodes=3] [partitions=1]    start a cluster with three replicas of each partition
//	        [retain=1048576]            the bytes of applied entries that a node keeps in memory
//	        [catch-up-log=0]            the budget of each catch-up log, in bytes
//	set k0 tea [ttl=1s] [bytes=500]     write a key, with retries; bytes pads the value
//	get k0                              read a key, with retries
//	        [timeout=1s]                how long set or get waits for each response
//	        [tries=8]                   how many attempts it makes, 20 ms apart
//	        [&]                         continue with the script while set or get is in flight
//	load k0                             write the key again 10 ms after each write; each paragraph sums the writes up
//	load off
//	run 100ms
//
//	pause n2 100ms                      stop the process for that long
//	slow n2 100ms                       add that to each sync of the log; 0 ends it
//	stall n2 100ms                      block the writes to storage for that long; the log continues
//	cut n0 n2 100ms                     drop the packets from n0 to n2 for that long
//	crash n2                            cut the power: storage loses all that it has not flushed
//	restart n2
//	damage n1 k2 k3                     make the stored keys unreadable; the node notices when it reads them
//	compact n1                          read all stored keys, as a compaction does
//	quarantine n1                       give up the unreadable keys that the node has noticed
//
//	move p0 n2 n3                       move a replica
//	split                               double the partitions
//	configure min-in-sync=1             change MinInSyncReplicas, which is 2 at first
//	accept-loss p0                      let the primary discard the keys that it cannot repair
//
//	status                              print the topology, and each node's replicas
//	trace on|off                        also tell each packet, sync, commit and applied entry
//
// The topology shows a primary as "n0*", another in-sync replica as "n1", and the others as in "n2(lagging)".
//
// The oracle checks a script like any other history. After the last paragraph, the cluster must heal.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/scripts/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	seeds := []uint64{1, 2, 3}
	var trace io.Writer
	if *seedFlag != 0 {
		seeds, trace = []uint64{*seedFlag}, os.Stdout
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			first := runScript(t, string(text), seeds[0], trace)
			golden.Check(t, file, []byte(first))
			// A story that depended on the seed would change whenever the simulator draws one more random number.
			for _, seed := range seeds[1:] {
				if other := runScript(t, string(text), seed, trace); other != first {
					t.Fatalf("seed %d tells another story:\n%s", seed, other)
				}
			}
		})
	}
}

// runScript runs a script, and returns its text with the expected outputs replaced by the actual ones.
func runScript(t *testing.T, text string, seed uint64, trace io.Writer) (result string) {
	t.Helper()
	_, err := simulate(seed, trace, func(s *simulation) {
		script := &script{simulation: s, positions: make(map[int]replog.Position)}
		result = golden.RunScript(text, script.execute, script.output)
		script.end()
	})
	if err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
	return result
}

// script holds the state of a running script.
type script struct {
	*simulation
	// positions is shared by the clients of all commands, so that they act like one program.
	positions map[int]replog.Position
	// load is the running load, or nil. Its latencies and failures are those of the current paragraph.
	load     *load
	failures int
}

// command is one line of a script. Its methods end the simulation if an argument is missing or malformed.
type command struct {
	sim     *simulation
	line    string
	words   []string
	options map[string]string
}

func (c command) require(ok bool, problem string) {
	if !ok {
		c.sim.failf("%s: %s", c.line, problem)
	}
}

func (c command) word(i int) string {
	c.require(i < len(c.words), "an argument is missing")
	return c.words[i]
}

// index parses a word such as "n2", whose number must be below count.
func (c command) index(i int, prefix string, count int) int {
	digits, hasPrefix := strings.CutPrefix(c.word(i), prefix)
	index, err := strconv.Atoi(digits)
	c.require(hasPrefix && err == nil && index >= 0 && index < count,
		fmt.Sprintf("%s is not one of %s0 to %[2]s%d", c.word(i), prefix, count-1))
	return index
}

func (c command) machine(i int) *machine { return c.sim.machines[c.index(i, "n", c.sim.nodes)] }
func (c command) plainKey(i int) int     { return c.index(i, "k", c.sim.plainKeys) }

func (c command) partition(i int) *topology.Partition {
	partitions := c.sim.topology.Partitions
	return partitions[c.index(i, "p", len(partitions))]
}

func (c command) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	c.require(err == nil, text+" is not a duration")
	return d
}

// option removes an option from the command, and returns its value.
func (c command) option(name, fallback string) string {
	defer delete(c.options, name)
	return cmp.Or(c.options[name], fallback)
}

func (c command) number(name string, fallback int) int {
	n, err := strconv.Atoi(c.option(name, strconv.Itoa(fallback)))
	c.require(err == nil, name+" is not a number")
	return n
}

func (s *script) execute(line string) {
	c := command{sim: s.simulation, line: line}
	c.words, c.options = golden.SplitCommand(line)
	c.require((c.word(0) == "cluster") == (s.story == nil), "a script has one command cluster, which comes first")
	switch c.word(0) {
	case "cluster":
		s.startCluster(c)
	case "set":
		s.set(c)
	case "get":
		key := s.plainKey(c.plainKey(1))
		s.call(c, "get "+c.word(1), func(client *client) { client.get(key) })
	case "load":
		s.changeLoad(c)
	case "run":
		s.runFor(c.duration(c.word(1)))
	case "move":
		s.moveReplica(c.partition(1), c.machine(2).id, c.machine(3).id)
	case "split":
		c.require(s.split(), "the cluster refuses it")
	case "configure":
		s.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: c.number("min-in-sync", 0)}})
	case "accept-loss":
		s.discardDamaged(c.partition(1))
	case "status":
		s.story.tellStatus()
	case "trace":
		s.story.isTracing = c.word(1) == "on"
	default:
		s.injectFault(c)
	}
	c.require(len(c.options) == 0, fmt.Sprint("unknown options: ", c.options))
}

func (s *script) startCluster(c command) {
	o := threeNodes()
	o.steady = true
	o.latency = ms
	o.cacheBytes = 0 // A read then always meets the damage of its key.
	o.nodes = c.number("nodes", o.nodes)
	o.partitions = c.number("partitions", o.partitions)
	o.retainBytes = c.number("retain", o.retainBytes)
	o.catchUpLogBytes = int64(c.number("catch-up-log", 0))
	s.withCheckpoints = true
	s.start(o)
	// The story starts right after a tick, when the cluster has nothing left to do.
	s.runFor(4*uptime.TickInterval - s.now%uptime.TickInterval)
	s.story = newStory(s.simulation)
}

func (s *script) injectFault(c command) {
	switch c.word(0) {
	case "pause":
		m, d := c.machine(1), c.duration(c.word(2))
		s.story.tell(m.id, "pauses")
		s.after(d, func() { s.story.tell(m.id, "resumes") })
		m.pause(d)
	case "slow":
		c.machine(1).logDelay = constant(c.duration(c.word(2)))
	case "stall":
		c.machine(1).writesStuck = s.now + c.duration(c.word(2))
	case "cut":
		c.machine(1).cut(c.machine(2), c.duration(c.word(3)))
	case "crash":
		s.story.tell(c.machine(1).id, "crashes")
		c.machine(1).crash()
	case "restart":
		s.story.tell(c.machine(1).id, "restarts")
		c.machine(1).boot()
	case "damage":
		// Only a key that storage has flushed can be in a bad block.
		m := c.machine(1)
		m.process.saveCheckpoint()
		for i := 2; i < len(c.words); i++ {
			m.rotKey(c.plainKey(i))
		}
	case "compact":
		c.machine(1).compact()
	case "quarantine":
		m := c.machine(1)
		m.quarantineBlockers()
		c.require(m.hasHole(allKeys), "the node has not noticed any damage")
	default:
		c.require(false, "unknown command")
	}
}

func (s *script) set(c command) {
	value := []byte(c.word(2))
	value = append(value, make([]byte, max(c.number("bytes", 0)-len(value), 0))...)
	mutation := protocol.Mutation{
		Key: s.keys[s.plainKey(c.plainKey(1))], Value: value,
		TTL: cmp.Or(c.duration(c.option("ttl", "0")), protocol.NoTTL),
	}
	s.call(c, "set "+c.word(1), func(client *client) { client.mutate(mutation) })
}

// call runs one call on a new client, and tells the outcome of each attempt.
func (s *script) call(c command, name string, run func(*client)) {
	caller := s.spawn(run)
	caller.positions = s.positions
	caller.timeout = c.duration(c.option("timeout", "1s"))
	caller.tries = c.number("tries", caller.tries)
	caller.onResponse = func(request *protocol.Request, response protocol.Response) {
		primary := caller.view.Partitions[request.Partition].Primary
		s.story.tell("client", "%s on %s: %s", name, cmp.Or(primary, "no node"), describeResponse(response))
	}
	for !caller.done && !slices.Contains(c.words, "&") {
		s.runFor(100 * us)
	}
}

func (s *script) changeLoad(c command) {
	if s.load != nil {
		s.load.stopped = true
		s.load = nil
	}
	if c.word(1) == "off" {
		return
	}
	s.load = s.startLoad(s.plainKey(c.plainKey(1)))
	writer := s.clients[len(s.clients)-1]
	writer.positions = s.positions
	writer.onResponse = func(_ *protocol.Request, response protocol.Response) {
		if response.Status != protocol.StatusOK {
			s.failures++
		}
	}
}

// output ends a paragraph.
func (s *script) output() string {
	if l := s.load; l != nil {
		summary := "no write has succeeded"
		if len(l.latencies) > 0 {
			summary = fmt.Sprintf("%s OK, the slowest in %s",
				countOf(len(l.latencies), "write"), milliseconds(slices.Max(l.latencies)))
		}
		if s.failures > 0 {
			summary += "; " + countOf(s.failures, "failed attempt")
		}
		s.story.tell("load", "%s", summary)
		l.latencies, s.failures = nil, 0
	}
	return s.story.take()
}

// end removes the faults, and runs the checks that end every history.
func (s *script) end() {
	s.steady = false
	for _, m := range s.machines {
		m.logDelay = nil
		m.boot()
	}
	s.heal()
	s.finish()
}
