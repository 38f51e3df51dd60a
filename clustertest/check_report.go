package clustertest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// rule is a rule that a store must follow, and the address of its documentation.
type rule string

const (
	sectionWrite    = "\nSee docs/own-protocol.md#write-on-the-primary"
	sectionRepair   = "\nSee docs/own-protocol.md#repair-a-failed-write"
	sectionCopy     = "\nSee docs/own-protocol.md#copy-a-partition"
	sectionYourself = "\nSee docs/own-protocol.md#handle-failures-of-your-data"

	ruleWriteOnPrimary rule = "Bring each write to the primary, also if it arrives at a follower." + sectionWrite
	ruleReadOnPrimary  rule = "Bring each read to the primary, and wrap it in Read." + sectionWrite
	ruleOrder          rule = "Give each value a version, and let only a newer version replace it." + sectionWrite
	ruleAcknowledge    rule = "Acknowledge a write only if each replica has it or is out: " +
		"send it with Replicate, and return every error." + sectionWrite
	ruleOwnKey rule = "Call Write instead of checking IsPrimary, because the partition can move during a write. " +
		"If you replicate later, finish that in RoleRevoked." + sectionWrite
	ruleRepeat rule = "A change must succeed whatever its key holds, because a client repeats a failed one. " +
		"That includes the delete of a missing key." + sectionWrite
	ruleRepair rule = "Repair a failed write within 10 s, because only some replicas may have it: " +
		"let the primary write the key's current value again, until that succeeds." + sectionRepair
	ruleForwardOnce rule = "Forward a request at most once, or use a route." + sectionWrite
	ruleFinishCopy  rule = "Finish the copy before the hook returns, and report a copy that has failed." + sectionCopy
	ruleMergeCopy   rule = "A copy must keep the newer values and tombstones that have overtaken it, " +
		"and its source must first call WaitVersion." + sectionCopy
	ruleCopyDeletes rule = "A copy must remove the keys that the primary has deleted." + sectionCopy
	ruleCopyAll     rule = "A copy must have every row of its partition, so continue after the first page." +
		sectionCopy
	rulePrefix rule = "Copy and delete only the rows of one partition. The key prefix \"1\" also matches " +
		"partition 10, so end it with a separator." + sectionCopy
	ruleDropEmpty rule = "For RoleNone, the hook must succeed even if the partition has no rows." + sectionCopy
	ruleStorage   rule = "Say what survives a restart: store each write on disk before you acknowledge it, " +
		"or set StorageVolatile (here: pass clustertest.Volatile)." + sectionYourself
)

// The rules for a program that uses package store.
const (
	sectionBackend = "\nSee go doc store.Backend"
	sectionStore   = "\nSee go doc store.Store"

	backendUseStore rule = "Make each change with Store.Write, and wrap each read in Store.Read." + sectionStore
	backendApply    rule = "Apply must store every change, also a delete, in the order of the batch, " +
		"and return every error." + sectionBackend
	backendRepeat rule = "Apply must accept a change whatever its key holds, also a second time. " +
		"That includes the delete of a missing key." + sectionBackend
	backendRepair rule = "Change your data only in the methods of the backend, and let Load replace the partition. " +
		"Otherwise the store cannot repair a failed write." + sectionBackend
	backendCopyAll rule = "Save must write every row of its partition, also after the first page, " +
		"and Load must store them all. Both must return every error." + sectionBackend
	backendReplace rule = "Load must replace the partition, so delete its old rows first." + sectionBackend
	backendPrefix  rule = "Save, Load and Drop must touch only the rows of their partition. " +
		"The key prefix \"1\" also matches partition 10, so end it with a separator." + sectionBackend
	backendLate rule = "A call that has failed must not take effect after a later one, but the server may still get " +
		"its request. Let the server refuse it, as examples/postgres/fence.go does." + sectionBackend
	backendDropEmpty rule = "Drop must succeed even if the partition has no rows." + sectionBackend
	backendStorage   rule = "Apply and Load must store their data on disk before they return. " +
		"Otherwise set StorageVolatile (here: pass clustertest.Volatile)." + sectionBackend
)

// advise names rules, of which the first is the most probable.
func advise(rules ...rule) string {
	if len(rules) == 0 {
		return "Read must return exactly what Write has got for the same key."
	}
	advice := "The rule that is probably broken: " + string(rules[0])
	for _, r := range rules[1:] {
		advice += "\nOtherwise: " + string(r)
	}
	return advice
}

// anomaly is a read that its key's history does not allow.
type anomaly struct {
	history history
	read    *operation
	// rereads has a read of the key through each node, made right afterwards.
	rereads []*operation
}

// missed returns the operation that the read contradicts, or nil if no client has written its value.
func (a anomaly) missed() *operation {
	sources := a.history.sources(a.read)
	if len(sources) == 0 {
		return nil
	}
	return a.history.replacer(sources[len(sources)-1], a.read)
}

func (a anomaly) summary() string {
	var what string
	switch missed := a.missed(); {
	case missed == nil:
		what = "no client has written that to this key"
	case missed.isRead:
		what = fmt.Sprintf("an earlier read returned %s, and no write came between them", quote(missed.value))
	case missed.value == absent:
		what = "its delete was acknowledged"
	default:
		what = fmt.Sprintf("the write of %q was acknowledged", missed.value)
	}
	return fmt.Sprintf("a read of %q returned %s, but %s", a.read.key, quote(a.read.value), what)
}

// probableRules guesses the cause, with the best guess first. It goes by what happened to the partition during the
// missed write, and by the event, because the store has passed all milder ones.
func (a anomaly) probableRules() (rules []rule) {
	missed, e := a.missed(), a.read.event
	if missed == nil {
		return nil
	}
	if e.kind == targeted && e.tests != "" && e.tests != ruleRepeat { // A refusal breaks that rule, not a read.
		return []rule{e.tests}
	}
	suspect := func(r rule, hasEvidence bool) {
		if hasEvidence && r != "" && !slices.Contains(rules, r) {
			rules = append(rules, r)
		}
	}
	anyWrite := func(matches func(*operation) bool) bool {
		return slices.ContainsFunc(a.history, func(o *operation) bool {
			return !o.isRead && o.event == e && o.precedes(a.read) && (missed.isRead || o == missed) && matches(o)
		})
	}
	neededCopy := missed.event != e || !holds(missed.after, a.read.after.Primary) ||
		!holds(missed.before, a.read.before.Primary) || !holds(missed.before, a.read.after.Primary)
	wasOut := !isComplete(missed.before) || !isComplete(missed.after)

	suspect(ruleReadOnPrimary, !missed.isRead && a.onlyPrimaryIsRight())
	suspect(ruleWriteOnPrimary, e.kind == calm && len(rules) == 0 && !missed.isRead &&
		nodeID(missed.node) != missed.before.Primary)
	suspect(e.tests, !neededCopy || e.kind == outage)
	suspect(ruleMergeCopy, anyWrite((*operation).overlapsCopy))
	suspect(ruleCopyDeletes, missed.value == absent && wasOut)
	suspect(ruleFinishCopy, neededCopy)
	suspect(ruleCopyAll, neededCopy)
	suspect(ruleOwnKey, anyWrite(func(o *operation) bool { return o.before.Epoch != o.after.Epoch }))
	suspect(ruleOrder, missed.isRead)
	suspect(e.tests, true)
	suspect(ruleAcknowledge, len(rules) == 0)
	return rules
}

// forBackend translates probable rules for a program that uses package store. That package follows the rules for the
// order, the epoch and the copies itself, so the same evidence points to a method of the backend.
func (a anomaly) forBackend(rules []rule) (translated []rule) {
	var suspectsApply bool
	for _, r := range rules {
		switch r {
		case ruleWriteOnPrimary, ruleReadOnPrimary:
			r = backendUseStore
		case ruleFinishCopy, ruleCopyAll, ruleMergeCopy, ruleCopyDeletes:
			r = backendCopyAll
			if a.missed().value == absent { // An incomplete copy cannot bring a key back.
				r = backendReplace
			}
		case rulePrefix:
			r = backendPrefix
		case ruleStorage:
			r = backendStorage
		case backendLate: // It needs no translation.
		default:
			suspectsApply = true
			continue
		}
		if !slices.Contains(translated, r) {
			translated = append(translated, r)
		}
	}
	if suspectsApply { // It comes last, because a faulty Apply rarely survives the first event.
		translated = append(translated, backendApply)
	}
	return translated
}

// onlyPrimaryIsRight reports whether the primary has the value, and the answer depends on the node that is asked.
func (a anomaly) onlyPrimaryIsRight() bool {
	writes := slices.DeleteFunc(slices.Clone(a.history), func(o *operation) bool { return o.isRead })
	var primaryIsRight, otherIsWrong bool
	for _, read := range a.rereads {
		if read.err == nil && nodeID(read.node) == a.read.after.Primary {
			primaryIsRight = writes.allows(read)
		} else if read.err == nil && !writes.allows(read) {
			otherIsWrong = true
		}
	}
	return primaryIsRight && (otherIsWrong || a.read.event.kind == calm)
}

// holds reports whether a node must get the writes of a partition.
func holds(p *clusterkit.Partition, node string) bool {
	r := p.Replica(node)
	return r != nil && r.TakesWrites()
}

func (o *operation) overlapsCopy() bool {
	isNew := func(r clusterkit.Replica) bool { return r.TakesWrites() && !holds(o.before, r.Node) }
	return hasLearner(o.before) || slices.ContainsFunc(o.after.Replicas, isNew)
}

func isComplete(p *clusterkit.Partition) bool { return p.InSync() == len(p.Replicas) }

func hasLearner(p *clusterkit.Partition) bool {
	isLearner := func(r clusterkit.Replica) bool { return r.State == clusterkit.ReplicaLearner }
	return slices.ContainsFunc(p.Replicas, isLearner)
}

// note is one line of a story.
type note struct {
	at   time.Duration
	text string
}

// tell merges the steps of the events with the operations of a key. Of several equal results in a row, it keeps the
// first and the last, and the culprit.
func tell(steps []note, h history, culprit *operation) string {
	notes := slices.Clone(steps)
	for i, o := range h {
		if o == culprit {
			notes = append(notes, note{o.at, o.String() + "  <-- wrong"})
		} else if i == 0 || i == len(h)-1 || !o.repeats(h[i-1]) || !o.repeats(h[i+1]) {
			notes = append(notes, note{o.at, o.String()})
		}
	}
	slices.SortStableFunc(notes, func(a, b note) int { return cmp.Compare(a.at, b.at) })
	var story strings.Builder
	for _, n := range notes {
		fmt.Fprintf(&story, "%9.3fs  %s\n", n.at.Seconds(), n.text)
	}
	return story.String()
}

func (o *operation) repeats(other *operation) bool {
	if o.err != nil || other.err != nil {
		return o.err != nil && other.err != nil && o.isRead == other.isRead
	}
	return o.isRead && other.isRead && o.value == other.value
}

func (o *operation) verb() string {
	switch {
	case o.isRead:
		return "read"
	case o.value == absent:
		return "delete"
	default:
		return "write"
	}
}

func (o *operation) result() string {
	switch {
	case o.ended == 0:
		return "in flight"
	case o.err != nil:
		return fmt.Sprintf("failed (%v)", o.err)
	case o.isRead:
		return quote(o.value)
	default:
		return fmt.Sprintf("acknowledged after %v", o.took.Round(time.Millisecond))
	}
}

func (o *operation) String() string {
	call := o.verb()
	if !o.isRead && o.value != absent {
		call += " " + quote(o.value)
	}
	placement := describeReplicas(o.before)
	if o.after != nil && describeReplicas(o.after) != placement {
		placement += "; then " + describeReplicas(o.after)
	}
	return fmt.Sprintf("%s through %s: %s [%s]", call, nodeID(o.node), o.result(), placement)
}

func describeReplicas(p *clusterkit.Partition) string {
	replicas := []string{"primary " + cmp.Or(p.Primary, "missing")}
	for _, r := range p.Replicas {
		if r.State != clusterkit.ReplicaInSync {
			replicas = append(replicas, fmt.Sprint(r.Node, " ", r.State))
		} else if r.Node != p.Primary {
			replicas = append(replicas, r.Node)
		}
	}
	return strings.Join(replicas, ", ")
}

func quote(value string) string {
	if value == absent {
		return "nothing"
	}
	return fmt.Sprintf("%q", value)
}
