package sim

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// raftStats is the part of the /consensus/stats response that the scripts use.
type raftStats struct {
	Leader string   `json:"leader_id"`
	Voters []string `json:"voters"`
}

// responseBuffer is an in-memory http.ResponseWriter.
type responseBuffer struct {
	bytes.Buffer
	header http.Header
}

func (b *responseBuffer) Header() http.Header { return b.header }
func (b *responseBuffer) WriteHeader(int)     {}

// fetchRaftStats reads the Raft configuration from the HTTP API of a running node.
func (w *World) fetchRaftStats(i int) (stats raftStats, err error) {
	_, kit := w.runningNode(i)
	req, err := http.NewRequest(http.MethodGet, "http://node/consensus/stats", nil)
	if err != nil {
		return stats, err
	}
	out := &responseBuffer{header: make(http.Header)}
	kit.Handler().ServeHTTP(out, req)
	return stats, json.Unmarshal(out.Bytes(), &stats)
}

// awaitVoterSpread polls checkVoterSpread until it succeeds or the timeout expires.
func (s *script) awaitVoterSpread(timeout string) error {
	d, err := time.ParseDuration(timeout)
	if err != nil {
		return err
	}
	for deadline := time.Now().Add(d); ; time.Sleep(100 * time.Millisecond) {
		err = s.checkVoterSpread()
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// checkVoterSpread checks that every running node reports five running voters, one or two per zone.
func (s *script) checkVoterSpread() error {
	running := s.world.Running()
	for _, i := range running {
		stats, err := s.world.fetchRaftStats(i)
		if err != nil {
			return err
		}
		zones := make(map[string]int)
		for _, id := range stats.Voters {
			if k := nodeNumber(id); slices.Contains(running, k) {
				zones[s.world.zone(k)]++
			}
		}
		if len(stats.Voters) != 5 || len(zones) != 3 || zones["a"]+zones["b"]+zones["c"] != 5 ||
			max(zones["a"], zones["b"], zones["c"]) > 2 {
			return fmt.Errorf("%s reports voters %v; running nodes: %v; running voters by zone: %v",
				NodeID(i), stats.Voters, running, zones)
		}
	}
	return nil
}

// crashVoter crashes the voter that the step describes.
func (s *script) crashVoter(step string) error {
	stats, err := s.world.fetchRaftStats(s.world.Running()[0])
	if err != nil {
		return err
	}
	zones := make(map[string]int)
	for _, id := range stats.Voters {
		zones[s.world.zone(nodeNumber(id))]++
	}
	for _, id := range stats.Voters {
		i := nodeNumber(id)
		switch {
		case !slices.Contains(s.world.Running(), i): // skip a voter that is not running
		case strings.HasSuffix(step, "the only voter of its zone") && zones[s.world.zone(i)] == 1,
			strings.HasSuffix(step, "the leader") && id == stats.Leader,
			strings.HasSuffix(step, "a voting follower") && id != stats.Leader:
			s.lastCrashed = i
			return s.world.Crash(i)
		}
	}
	return fmt.Errorf("no running voter matches the step: %+v", stats)
}
