package raftstore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// fault is something that happens to a running process.
type fault func(*history, *process)

// faults lists all of them. A repeated entry is more likely.
var faults = []fault{
	(*history).disturb, (*history).disturb, (*history).isolate,
	(*history).campaign, (*history).contest, (*history).contest, (*history).transfer, (*history).changeVoters,
	(*history).crashAtWrite, (*history).crashAtWrite, (*history).kill, (*history).stallDisk,
	(*history).writeBurst, (*history).writeBurst, (*history).snapshot, (*history).snapshot,
}

// pickFaults returns those of one round. Half of the rounds have only a few, because some defects need an otherwise
// calm cluster. A crash ends a late election, for example.
func (h *history) pickFaults() (picked []fault) {
	if h.random.intN(2) == 0 {
		return faults
	}
	for range 1 + h.random.intN(5) {
		picked = append(picked, faults[h.random.intN(len(faults))])
	}
	return picked
}

// injectFault picks a fault and its victim. Most defects need several faults on one node, so it prefers the leader and
// the last victim.
func (h *history) injectFault(choices []fault) {
	running := h.processes()
	if len(running) == 0 {
		return
	}
	victim := running[h.random.intN(len(running))]
	switch h.random.intN(3) {
	case 0:
		if leader := h.leader(); leader != nil {
			victim = leader
		}
	case 1:
		if last := h.lastVictim.running.Load(); last != nil {
			victim = last
		}
	}
	h.lastVictim = victim.machine
	choices[h.random.intN(len(choices))](h, victim)
}

// treatment is what a disturbance does to one kind of message.
type treatment uint8

const (
	delivered treatment = iota
	delayedBriefly
	delayedWithinTimeout
	delayedBeyondTimeout
	dropped
	brokenOff
	duplicated
	treatments
)

func (t treatment) String() string {
	return [treatments]string{"ok", "brief", "late", "too late", "lost", "reset", "twice"}[t]
}

// disturbance affects the messages to and from one machine for a while.
type disturbance struct {
	machine             *machine
	until               time.Time
	isolates            bool // It drops all messages, and cuts the leases off too.
	outbound            bool // Otherwise it affects only the messages to the machine.
	percent             int  // the share of the messages that it affects
	requests, responses [messageKinds]treatment
}

// disturb gives each kind of message its own treatment. Heartbeats may then arrive while entries are lost, for example.
func (h *history) disturb(p *process) {
	d := disturbance{
		machine: p.machine, until: time.Now().Add(h.random.duration(5 * time.Second)),
		outbound: h.random.intN(3) == 0, percent: []int{30, 100, 100}[h.random.intN(3)],
	}
	// Four of eleven choices deliver a message, and two delay it, so that elections can still succeed.
	choices := []treatment{delivered, delivered, delivered, delayedWithinTimeout}
	for t := range treatments {
		choices = append(choices, t)
	}
	if h.random.intN(2) == 0 { // The messages share one treatment, and a third of the kinds escape it.
		shared := cmp.Or(choices[h.random.intN(len(choices))], delayedWithinTimeout)
		choices = []treatment{shared, shared, delivered}
	}
	for kind := range messageKinds {
		d.requests[kind], d.responses[kind] = choices[h.random.intN(len(choices))], choices[h.random.intN(len(choices))]
	}
	h.note("disturb %s for %v: %d%%, outbound %t, requests %v, responses %v",
		p.name, time.Until(d.until), d.percent, d.outbound, d.requests, d.responses)
	h.addDisturbance(d)
}

func (h *history) isolate(p *process) {
	d := disturbance{machine: p.machine, until: time.Now().Add(h.random.duration(6 * time.Second)), isolates: true}
	h.note("isolate %s for %v", p.name, time.Until(d.until))
	h.addDisturbance(d)
	h.leaseNet.Isolate(p.ip)
}

func (h *history) addDisturbance(d disturbance) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.disturbances = append(h.disturbances, d)
}

// endDisturbances ends those that are due at the given time.
func (h *history) endDisturbances(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	count := len(h.disturbances)
	h.disturbances = slices.DeleteFunc(h.disturbances, func(d disturbance) bool { return !d.until.After(now) })
	if len(h.disturbances) == count {
		return
	}
	h.leaseNet.Heal()
	for _, d := range h.disturbances {
		if d.isolates {
			h.leaseNet.Isolate(d.machine.ip)
		}
	}
}

func (h *history) isIsolated(m *machine) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.disturbances, func(d disturbance) bool { return d.isolates && d.machine == m })
}

// fateOf decides what happens to one message. Each takes some time, so that an endless exchange cannot stop the clock.
func (h *history) fateOf(from, to string, kind messageKind, isResponse bool) fate {
	f := fate{delay: time.Millisecond + h.noise.duration(2*time.Millisecond)}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.disturbances {
		isReceiver, isSender := d.machine.uuid == to, d.machine.uuid == from
		f.lost = f.lost || (d.isolates && (isReceiver || isSender))
		if !(isReceiver || (isSender && d.outbound)) || h.noise.intN(100) >= d.percent {
			continue
		}
		t := d.requests[kind]
		if isResponse {
			t = d.responses[kind]
		}
		switch t {
		case delayedBriefly:
			f.delay += h.noise.duration(100 * time.Millisecond)
		case delayedWithinTimeout:
			f.delay += 2*time.Second - h.noise.duration(1500*time.Millisecond)
		case delayedBeyondTimeout:
			f.delay += 2*time.Second + h.noise.duration(4*time.Second)
		case dropped:
			f.lost = true
		case brokenOff:
			f.reset = true
		case duplicated:
			f.repeat = time.Millisecond + h.noise.duration(4*time.Second)
		}
	}
	return f
}

// background runs an action that may block until a fault ends. It may fail for the same reason.
func (h *history) background(p *process, what string, action func() error) {
	h.note("%s %s", p.name, what)
	h.actions.Go(func() { _ = action() })
}

// campaign starts an early election, like a voter that is wrong about the leader's crash.
func (h *history) campaign(p *process) {
	h.background(p, "campaigns", func() error {
		_, err := p.store.CampaignInTerm(p.ctx, p.store.Term())
		return err
	})
}

// contest makes a disturbed follower campaign, and another voter soon after it. It lets the election take its course.
func (h *history) contest(*process) {
	voters := slices.DeleteFunc(h.processes(), func(p *process) bool {
		return !p.store.IsVoter() || p.store.IsLeader()
	})
	if len(voters) < 2 {
		return
	}
	first := h.random.intN(len(voters))
	h.disturb(voters[first])
	h.campaign(voters[first])
	time.Sleep(h.random.duration(200 * time.Millisecond))
	h.campaign(voters[(first+1)%len(voters)])
	time.Sleep(h.random.duration(3 * time.Second))
}

func (h *history) transfer(*process) {
	if p := h.leader(); p != nil {
		h.background(p, "transfers the leadership", func() error { return p.store.TransferLeadership(p.ctx) })
	}
}

// changeVoters gives a machine a vote, or takes it away. Unlike PlanVoters, it does not care whether that is wise.
func (h *history) changeVoters(victim *process) {
	p := h.leader()
	if p == nil {
		return
	}
	index, voters := p.store.configIndex(), p.store.Voters()
	candidates := slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool {
		return m == p.machine || slices.Contains(voters, m.uuid) != (len(voters) > h.voters)
	})
	m := candidates[h.random.intN(len(candidates))]
	if slices.Contains(candidates, victim.machine) {
		m = victim.machine
	}
	change := VoterChange{Action: Promote, UUID: m.uuid, Address: *m.raftAddr.Load()}
	if len(voters) > h.voters {
		change = VoterChange{Action: Demote, UUID: m.uuid}
	}
	h.background(p, fmt.Sprintf("%ss %s", change.Action, m.name), func() error {
		return p.store.changeVoters(p.ctx, change, index)
	})
}

func (h *history) crashAtWrite(p *process) {
	write := 1 + h.random.intN(4)
	h.note("%s will crash before write %d from now", p.name, write)
	p.disk.fatalWrite.Store(int64(write))
}

func (h *history) kill(p *process) {
	h.note("kill %s", p.name)
	p.disk.crash()
	<-p.ended
}

func (h *history) stallDisk(p *process) {
	stall := h.random.duration(4 * time.Second)
	h.note("the next write of %s takes %v", p.name, stall)
	p.disk.stall.Store(int64(stall))
}

// writeBurst makes each node that believes to lead append entries. One that is cut off cannot commit them.
func (h *history) writeBurst(*process) {
	for _, p := range h.processes() {
		if p.store.raft.State() != raft.Leader {
			continue
		}
		count := 1 + h.random.intN(20)
		h.note("%s writes %d entries", p.name, count)
		for range count {
			h.actions.Go(func() { _, _ = p.write(p.ctx) }) // The checks see each entry that is committed.
		}
	}
}

// snapshot makes the victim, or all nodes, compact their logs.
func (h *history) snapshot(victim *process) {
	compacting := []*process{victim}
	if h.random.intN(2) == 0 {
		compacting = h.processes()
	}
	for _, p := range compacting {
		h.background(p, "takes a snapshot", func() error {
			return <-p.store.goCall(func() error { return p.store.awaitFuture(p.store.raft.Snapshot()) })
		})
	}
}

// restart starts each machine that is down with the given probability. Two of them may swap their addresses first, as
// pods do.
func (h *history) restart(percent int) {
	down := slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return m.running.Load() != nil })
	for _, m := range down {
		<-h.lastProcess[m].ended
	}
	if len(down) >= 2 && h.random.intN(4) == 0 {
		h.note("%s and %s swap their addresses", down[0].name, down[1].name)
		down[0].raftAddr.Store(down[1].raftAddr.Swap(down[0].raftAddr.Load()))
	}
	for _, m := range down {
		if h.random.intN(100) < percent {
			h.note("start %s", m.name)
			h.start(m)
		}
	}
}

// describe returns the state of each machine, for the report of a failure.
func (h *history) describe() string {
	var b strings.Builder
	for _, m := range h.machines {
		if p := m.running.Load(); p == nil {
			fmt.Fprintf(&b, "%s (%s) is down\n", m.name, m.uuid)
		} else {
			fmt.Fprintf(&b, "%s (%s) has version %d: %+v\n",
				m.name, m.uuid, p.store.Topology().Version, p.store.Consensus())
		}
	}
	return b.String()
}
