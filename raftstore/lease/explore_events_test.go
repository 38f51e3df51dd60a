package lease

import (
	"fmt"
)

// events calls yield with a description and the resulting state of every possible next event.
func (m *model) events(rates clockRates, mutation mutant, yield func(string, *model)) {
	if m.now < m.bounds.horizon() {
		next := m.clone()
		next.now += m.bounds.timeStep()
		yield(fmt.Sprintf("time %v", next.now), next)
	}
	m.restartEvents(rates, mutation, yield)
	for i := range m.nodes {
		// Only the holder and leaders apply entries one by one. Other nodes catch up when they are
		// elected.
		n := &m.nodes[i]
		if n.applied < len(m.log) && (i == holderIndex || n.granter != nil) {
			next := m.clone()
			next.nodes[i].applied++
			yield(fmt.Sprintf("%s applies %+v", uuidOf(i), m.log[n.applied]), next)
			if next.nodes[i].granter != nil {
				next.setNodes(i, rates)
			}
		}
		m.electionEvents(i, rates, mutation, yield)
		m.deliveryEvents(i, rates, mutation, yield)
		if m.nodes[i].granter != nil {
			m.leaderEvents(i, rates, mutation, yield)
		}
	}
}

// restartEvents yields a restart of d, and afterwards its report to c. The report arrives immediately,
// because a delay would only make c wait longer.
func (m *model) restartEvents(rates clockRates, mutation mutant, yield func(string, *model)) {
	if m.budget.restarts > 0 {
		next := m.clone()
		next.budget.restarts--
		next.restarted = true
		next.nodes[nodeD].record = newVoterRecord(m.clock(nodeD, rates))
		if mutation == forgetfulRestart {
			next.nodes[nodeD].record = newVoterRecord(longAgo)
		}
		yield("d restarts", next)
	}
	if g := m.nodes[nodeC].granter; m.restarted && g != nil && g.reports != nil {
		next := m.clone()
		voter := &next.nodes[nodeD]
		remaining := voter.record.priorRemaining(voter.term, m.clock(nodeD, rates))
		next.nodes[nodeC].granter.HandleReport(uuidOf(nodeD), voter.term, remaining, m.clock(nodeC, rates))
		next.confirm(nodeC, rates, mutation)
		yield("c receives d's report", next)
	}
}

// electionEvents yields the elections that node i can win with its own vote and one other. Only c runs
// for election.
func (m *model) electionEvents(i int, rates clockRates, mutation mutant, yield func(string, *model)) {
	if m.budget.elections == 0 || m.nodes[i].granter != nil || i != nodeC {
		return
	}
	for _, k := range voters {
		if k == i {
			continue
		}
		next := m.clone()
		next.budget.elections--
		term := max(m.nodes[i].term, m.nodes[k].term) + 1
		next.nodes[i].term, next.nodes[k].term = term, term
		next.becomeLeader(i, rates, mutation)
		yield(fmt.Sprintf("%s is elected by %s for term %d", uuidOf(i), uuidOf(k), term), next)
	}
}

// deliveryEvents yields the delivery of each ping or grant that is in flight to node i.
func (m *model) deliveryEvents(i int, rates clockRates, mutation mutant, yield func(string, *model)) {
	for leader := range m.nodes {
		if m.nodes[leader].granter == nil {
			continue
		}
		if msg := m.pings[leader][i]; msg.kind != 0 {
			next := m.clone()
			next.pings[leader][i] = packet{}
			request := uint64(0)
			if i == holderIndex {
				request = next.holder.Request(next.clock(i, rates))
			}
			n := &next.nodes[i]
			n.record.recordPing(m.nodes[leader].granter.term, msg.d, next.clock(i, rates))
			next.pongs[leader][i] = packet{
				kind: framePong, term: uint8(n.term), round: msg.round, request: uint8(request),
				d: n.record.priorRemaining(m.nodes[leader].granter.term, next.clock(i, rates)),
			}
			yield(fmt.Sprintf("%s answers round %d of %s with request %d",
				uuidOf(i), msg.round, uuidOf(leader), request), next)
		}
		if msg := m.grants[leader]; msg.kind != 0 && i == holderIndex {
			next := m.clone()
			next.grants[leader] = packet{}
			next.applyGrant(msg, rates, mutation)
			yield(fmt.Sprintf("%s receives the grant of its request %d for registration %d",
				uuidOf(i), msg.request, msg.registration), next)
		}
	}
}

// applyGrant delivers a grant to the holder.
func (m *model) applyGrant(msg packet, rates clockRates, mutation mutant) {
	_, registered := replayLog(m.log[:m.nodes[holderIndex].applied])
	applied := registered[holderIndex]
	if mutation == anyRegistration {
		applied = uint64(msg.registration)
	}
	before := m.holder.lease
	after := m.holder.HandleGrant(uint64(msg.request), uint64(msg.registration), applied, msg.d)
	if mutation == countFromReceipt && after != before {
		m.holder.lease.Until = m.clock(holderIndex, rates) + m.bounds.longLease()
	}
}

// leaderEvents yields the actions that the leader can take.
func (m *model) leaderEvents(leader int, rates clockRates, mutation mutant, yield func(string, *model)) {
	name := uuidOf(leader)
	if m.budget.rounds > 0 {
		next := m.clone()
		next.budget.rounds--
		n := &next.nodes[leader]
		round, d := n.granter.StartRound(next.clock(leader, rates))
		for i := range next.nodes {
			if m.budget.reaches(leader, i) {
				next.pings[leader][i] = packet{kind: framePing, round: uint8(round), d: d}
			}
		}
		next.confirm(leader, rates, mutation)
		yield(fmt.Sprintf("%s begins round %d", name, round), next)
	}
	if m.budget.changes > 0 && leader == nodeA {
		next := m.clone()
		next.budget.changes--
		g := next.nodes[leader].granter
		d := m.bounds.longLease() + m.bounds.timeStep() - g.announced // switch to the other duration
		g.SetDuration(d)
		if mutation == unconfirmedIncrease {
			g.duration = d
		}
		yield(fmt.Sprintf("%s changes its leases to %v", name, d), next)
	}
	for i := range m.nodes {
		if msg := m.pongs[leader][i]; msg.kind != 0 {
			next := m.clone()
			next.pongs[leader][i] = packet{}
			g := next.nodes[leader].granter
			g.HandlePong(incarnationOf(i), uint64(msg.term), uint64(msg.round), uint64(msg.request),
				msg.d, next.clock(leader, rates))
			next.mutatePong(g, i, msg, mutation)
			next.confirm(leader, rates, mutation)
			yield(fmt.Sprintf("%s receives %s's answer to round %d, request %d",
				name, uuidOf(i), msg.round, msg.request), next)
		}
	}
	m.failoverEvents(leader, rates, mutation, yield)
}

// mutatePong applies a mutant to a pong that the granter has just recorded.
func (m *model) mutatePong(g *granter, from int, msg packet, mutation mutant) {
	if held := g.holders[incarnationOf(from)]; mutation == lateEndsEarly && held != nil {
		held.ended = held.ended || held.latePongs > maxLatePongs
	}
	if mutation == anyPongConfirms && uint64(msg.term) == g.term {
		g.ackedRounds[uuidOf(from)] = g.round
	}
}

// confirm sends the grants for the rounds that are confirmed at the leader.
func (m *model) confirm(leader int, rates clockRates, mutation mutant) {
	n := &m.nodes[leader]
	g := n.granter
	if mutation != noOwnRecord {
		n.record.recordPing(g.term, g.announced, m.clock(leader, rates))
	}
	voterView := voterState{
		Voters: []string{uuidOf(nodeA), uuidOf(nodeC), uuidOf(nodeD)}, Since: longAgo,
		Self: uuidOf(leader), OwnTerm: n.term, PriorRemaining: n.record.priorRemaining(g.term, m.clock(leader, rates)),
	}
	if mutation == noQuorum {
		voterView.Voters, voterView.OwnTerm = []string{uuidOf(leader)}, g.term
	}
	if mutation == noReports && g.reports != nil {
		for _, v := range voterView.Voters {
			g.reports[v] = m.clock(leader, rates) + voterView.PriorRemaining
		}
	}
	for _, grant := range g.Confirm(voterView, m.clock(leader, rates)) {
		if mutation == noDelayCorrection {
			grant.Duration = g.duration
		}
		m.grants[leader] = packet{
			kind: frameGrant, request: uint8(grant.Request), registration: uint8(grant.Registration),
			d: grant.Duration,
		}
		if held := g.holders[grant.To]; mutation == noDriftMargin {
			held.expiry = g.roundStart(held.grantedRound) + m.bounds.longLease()
		}
	}
}

// failoverEvents yields the steps of a failover. The leader observes that the lease has ended, commits
// the holder's failure, and commits its next registration.
func (m *model) failoverEvents(leader int, rates clockRates, mutation mutant, yield func(string, *model)) {
	name := uuidOf(leader)
	_, applied := replayLog(m.log[:m.nodes[leader].applied])
	node := Node{Incarnation: incarnationOf(holderIndex), Registration: applied[holderIndex]}
	if node.Registration != 0 && m.observedEnded[leader] != node.Registration {
		next := m.clone()
		if next.nodes[leader].granter.State(node, next.clock(leader, rates)).Expired {
			if mutation == grantsEnded {
				next.nodes[leader].granter.holders[incarnationOf(holderIndex)].ended = false
			}
			next.observedEnded[leader] = node.Registration
			yield(name+" observes that the lease has ended", next)
		}
	}
	_, registered := replayLog(m.log)
	if m.budget.entries == 0 || !m.canCommit(leader) || m.nodes[leader].applied != len(m.log) {
		return
	}
	next := m.clone()
	switch {
	case registered[holderIndex] == 0:
		// The holder may register again even if it has not applied its own failure, because a request
		// that it sent before the failover may arrive late.
		next.commit(leader, entry{node: holderIndex}, rates)
		yield(name+" commits that b registers", next)
	case m.observedEnded[leader] == registered[holderIndex]:
		next.commit(leader, entry{fail: true, node: holderIndex}, rates)
		yield(name+" commits that b has failed", next)
	}
}

func (m *model) commit(leader int, e entry, rates clockRates) {
	m.budget.entries--
	m.log = append(m.log, e)
	m.nodes[leader].applied = len(m.log)
	m.setNodes(leader, rates)
}
