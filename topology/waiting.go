package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Waiting says why partitions are offline, and what ends it.
type Waiting struct {
	// For are the nodes whose copies are complete as far as anybody knows, and
	// who are down: any of them brings the partitions back. Empty when every
	// complete copy is lost.
	For []string `json:"for"`
	// Since is when the last of them went down, by the leader's wall clock in
	// milliseconds of Unix time; 0 when unknown.
	Since int64 `json:"since_unix_ms,omitempty"`
	// Copies are active nodes with a copy that may lack writes. PromoteReplica has
	// one of them serve.
	Copies []string `json:"copies"`
	// Partitions are the ids, in the order of their index.
	Partitions []string `json:"partitions"`
}

// Waits returns whom the partition waits for, if it is offline.
func (t *Topology) Waits(p *Partition) (w Waiting, offline bool) {
	if p.Epoch == 0 || p.Primary != "" {
		return Waiting{}, false
	}
	w = Waiting{For: []string{}, Copies: []string{}, Partitions: []string{p.ID}}
	for _, r := range p.Replicas {
		n := t.Node(r.Node)
		if n.State == NodeActive {
			w.Copies = append(w.Copies, r.Node)
		}
		switch {
		case r.State != ReplicaInSync:
		case n.State != NodeActive:
			w.For, w.Since = append(w.For, r.Node), max(w.Since, n.Since)
		case !r.Position.Told: // it is back, and is asked how far it reaches
			w.For = append(w.For, r.Node)
		}
	}
	return w, true
}

// Waiting returns whom the cluster waits for, the offline partitions grouped by
// that. Empty while every partition is served.
func (t *Topology) Waiting() []Waiting {
	var out []Waiting
	for _, p := range t.Partitions {
		w, offline := t.Waits(p)
		if !offline {
			continue
		}
		i := slices.IndexFunc(out, func(o Waiting) bool {
			return slices.Equal(o.For, w.For) && slices.Equal(o.Copies, w.Copies)
		})
		if i < 0 {
			out = append(out, w)
			continue
		}
		out[i].Partitions = append(out[i].Partitions, p.ID)
	}
	return out
}

// String says it to an operator, with the remedy.
func (w Waiting) String() string {
	what := w.Partitions[0] + " waits"
	if n := len(w.Partitions); n > 1 {
		what = fmt.Sprintf("%d partitions wait", n)
	}
	var text string
	if len(w.For) == 0 {
		text = what + " for an operator: every complete copy is lost"
	} else {
		text = what + " for " + strings.Join(w.For, " or ")
		if w.Since != 0 {
			at := time.Duration(w.Since%(24*time.Hour).Milliseconds()) * time.Millisecond
			text += fmt.Sprintf(", down since %02d:%02d:%02d UTC", at/time.Hour, at/time.Minute%60, at/time.Second%60)
		}
		text += ": start it with its data"
	}
	take := "a node"
	if len(w.Copies) > 0 {
		take = strings.Join(w.Copies, " or ")
	}
	return text + "; or take what " + take + " has, and lose the rest: clusterkit promote NODE"
}
