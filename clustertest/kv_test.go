package clustertest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// fault is the one way in which a kv departs from docs/own-protocol.md.
type fault string

const (
	noFault fault = "none"

	// The faults of the original sample.
	writeStaysOnReplica fault = "a write stays on a replica"
	writesAreUnordered  fault = "writes reach the replicas in any order"
	readsAnyNode        fault = "any node answers a read"
	ignoresSendErrors   fault = "the error of a send is ignored"
	copiesInBackground  fault = "the hook returns before the copy"
	copyOverwrites      fault = "the copy overwrites newer values"
	movesBetweenLookups fault = "the partition moves between two lookups"
	forwardsAgain       fault = "a request is forwarded back and forth"

	// Other faults.
	copyKeepsDeleted fault = "the copy keeps deleted keys"
	skipsWaitVersion fault = "the source of a copy does not wait for the version"
	forgetsOnRestart fault = "a durable store forgets its data"
	ignoresCopyError fault = "the error of a copy is ignored"
	ignoresUnknown   fault = "a write with an unknown outcome is acknowledged"
	dropsByPrefix    fault = "partition 1 takes partition 10 with it when it leaves"
	copiesOnePage    fault = "the copy stops after one page"

	refusesAbsentDelete fault = "the delete of a missing key fails"
	refusesSameValue    fault = "the second write of a value fails"
	cannotDropEmpty     fault = "an empty partition cannot be dropped"
	neverRepairs        fault = "a failed write stays on the primary"
	undoesFailedWrite   fault = "a failed write stays on a follower"
	repairsNoDelete     fault = "a failed delete stays on the primary"
)

const (
	// diskLatency is how long the primary takes to store a change.
	diskLatency = 5 * time.Millisecond
	sendTimeout = 2 * time.Second
	// pageRows is the largest of the usual page sizes.
	pageRows = 1024
	// defaultRepairPause is the pause between two attempts to repair the failed writes.
	defaultRepairPause = time.Second
)

// kv is a replicated map that follows docs/own-protocol.md, except for its fault.
type kv struct {
	ck     *clusterkit.ClusterKit
	client *http.Client
	fault  fault

	mu     sync.Mutex
	shards map[int]*shard
	// failedKeys has the keys whose replicas may differ, because a write has failed on this node.
	failedKeys map[string]bool
}

type shard struct {
	// Epoch is the highest that the replica has seen.
	Epoch uint64
	Rows  rows
}

type rows map[string]row

// row is a version of a key. It is a tombstone if Value is empty.
type row struct {
	Value          string
	Epoch, Counter uint64
}

func (r rows) merge(changes rows) {
	for key, change := range changes {
		if cmp.Or(cmp.Compare(change.Epoch, r[key].Epoch), cmp.Compare(change.Counter, r[key].Counter)) > 0 {
			r[key] = change
		}
	}
}

// message is a request to a node.
type message struct {
	Op          string
	Key         string `json:",omitzero"`
	Row         row    `json:",omitzero"`
	Partition   int    `json:",omitzero"`
	Version     uint64 `json:",omitzero"`
	IsForwarded bool   `json:",omitzero"`
}

// kvStore describes a kv that keeps its data through a restart. Without Close, it is volatile.
func kvStore(f fault) Store[*kv] { return kvStoreThatRepairsEvery(defaultRepairPause, f) }

func kvStoreThatRepairsEvery(pause time.Duration, f fault) Store[*kv] {
	setup := func(ck *clusterkit.ClusterKit) *kv {
		s := &kv{ck: ck, client: HTTPClient(ck), fault: f, shards: make(map[int]*shard)}
		s.failedKeys = make(map[string]bool)
		if saved, err := os.ReadFile(s.path()); err == nil && f != forgetsOnRestart {
			_ = json.Unmarshal(saved, &s.shards) // The check would notice the loss.
		}
		ck.OnTransition(s.transition)
		if f == copiesInBackground {
			ck.OnPartitionChange(s.startCopy)
		}
		ck.Mount(s)
		go s.repairEvery(pause)
		return s
	}
	return Store[*kv]{Setup: setup, Write: (*kv).set, Read: (*kv).get, Delete: (*kv).delete, Close: (*kv).save}
}

func (s *kv) path() string { return filepath.Join(DataDir(s.ck), "kv.json") }

func (s *kv) save() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	data, err := json.Marshal(s.shards)
	return errors.Join(err, os.WriteFile(s.path(), data, 0o600))
}

func (s *kv) set(ctx context.Context, key, value string) error {
	_, err := s.route(ctx, message{Op: "write", Key: key, Row: row{Value: value}})
	return err
}

func (s *kv) delete(ctx context.Context, key string) error { return s.set(ctx, key, "") }

func (s *kv) get(ctx context.Context, key string) (string, bool, error) {
	found, err := s.route(ctx, message{Op: "read", Key: key})
	return found[key].Value, found[key].Value != "", err
}

// route runs a client's request on the primary.
func (s *kv) route(ctx context.Context, m message) (found rows, err error) {
	p, err := s.ck.GetPartition(m.Key)
	if err != nil {
		return nil, err
	}
	m.Partition = p.Index
	read := func(*clusterkit.Partition) error {
		s.with(p.Index, func(own *shard) { found = rows{m.Key: own.Rows[m.Key]} })
		return nil
	}
	switch primary := s.ck.GetPrimary(p); {
	case m.Op == "read" && s.fault == readsAnyNode:
		err = read(p)
	case m.Op == "write" && s.fault == writeStaysOnReplica && s.ck.IsReplica(p):
		s.put(m, p.Epoch)
	case m.Op == "read" && s.ck.IsPrimary(p):
		err = s.ck.Read(ctx, m.Key, read)
	case s.ck.IsPrimary(p):
		err = s.write(ctx, p, m)
	case primary == nil || m.IsForwarded:
		err = clusterkit.ErrNotPrimary
	default:
		m.IsForwarded = s.fault != forwardsAgain
		return s.call(ctx, *primary, m)
	}
	return found, err
}

func (s *kv) write(ctx context.Context, p *clusterkit.Partition, m message) error {
	token := clusterkit.FencingToken{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch}
	switch s.fault {
	case movesBetweenLookups:
		send := s.put(m, p.Epoch)
		var err error
		for _, replica := range s.ck.GetReplicas(p) {
			if send(ctx, replica) != nil {
				err = errors.Join(err, s.ck.MarkOutOfSync(ctx, token, replica.ID))
			}
		}
		return err
	case writesAreUnordered: // Write would run the writes of a key one at a time.
		return s.ck.Replicate(ctx, token, s.put(m, p.Epoch))
	}
	hasBegun := false
	err := s.ck.Write(ctx, m.Key, func(ctx context.Context, token clusterkit.FencingToken) error {
		var current row
		s.with(m.Partition, func(own *shard) { current = own.Rows[m.Key] })
		switch isSame := m.Row.Value == current.Value; {
		case m.Op == "repair":
			m.Row.Value = current.Value
		case isSame && current.Value == "" && s.fault == refusesAbsentDelete:
			return errors.New("the key does not exist")
		case isSame && current.Value != "" && s.fault == refusesSameValue:
			return errors.New("no row has changed")
		}
		hasBegun = true
		err := s.ck.Replicate(ctx, token, s.put(m, token.Epoch))
		if err != nil && s.fault == undoesFailedWrite {
			s.with(m.Partition, func(own *shard) { own.Rows[m.Key] = current })
		}
		return err
	})
	switch {
	case s.fault == ignoresUnknown && errors.Is(err, clusterkit.ErrUnknown):
		return nil
	case s.fault == neverRepairs, s.fault == undoesFailedWrite, s.fault == repairsNoDelete && m.Row.Value == "":
	case err != nil && hasBegun:
		s.rememberFailed(m.Key)
	}
	return err
}

func (s *kv) rememberFailed(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failedKeys[key] = true
}

// repairEvery asks the primary of each failed key to write its value again. That may be another node by now.
func (s *kv) repairEvery(pause time.Duration) {
	for {
		select {
		case <-s.ck.Done():
			return
		case <-time.After(pause):
		}
		s.mu.Lock()
		keys := s.failedKeys
		s.failedKeys = make(map[string]bool) // A key that fails during its repair needs another.
		s.mu.Unlock()
		var repairs sync.WaitGroup
		for key := range keys {
			repairs.Go(func() {
				if _, err := s.route(context.Background(), message{Op: "repair", Key: key}); err != nil {
					s.rememberFailed(key)
				}
			})
		}
		repairs.Wait()
	}
}

// put stores a new version, and returns a function that sends it to a replica.
func (s *kv) put(m message, epoch uint64) func(context.Context, clusterkit.Node) error {
	time.Sleep(diskLatency)
	s.with(m.Partition, func(own *shard) {
		m.Op, m.Row.Epoch, m.Row.Counter = "replicate", epoch, own.Rows[m.Key].Counter+1
		own.Rows.merge(rows{m.Key: m.Row})
	})
	return func(ctx context.Context, to clusterkit.Node) error {
		if _, err := s.call(ctx, to, m); s.fault != ignoresSendErrors {
			return err
		}
		return nil
	}
}

func (s *kv) accept(m message) (err error) {
	s.with(m.Partition, func(own *shard) {
		own.Epoch = max(own.Epoch, m.Row.Epoch)
		switch {
		case m.Row.Epoch < own.Epoch:
			err = errors.New("the epoch has ended")
		case s.fault == writesAreUnordered:
			own.Rows[m.Key] = m.Row
		default:
			own.Rows.merge(rows{m.Key: m.Row})
		}
	})
	return err
}

func (s *kv) transition(ctx context.Context, t clusterkit.Transition) error {
	switch {
	case t.After == clusterkit.RoleNone:
		var isEmpty bool
		s.with(t.Partition, func(own *shard) { isEmpty = len(own.Rows) == 0 })
		if isEmpty && s.fault == cannotDropEmpty {
			return errNoRows
		}
		for p := range s.ck.Snapshot().Partitions {
			hasPrefix := strings.HasPrefix(strconv.Itoa(p), strconv.Itoa(t.Partition))
			if p == t.Partition || (hasPrefix && s.fault == dropsByPrefix) {
				s.with(p, func(own *shard) { clear(own.Rows) })
			}
		}
	case t.After == clusterkit.RoleLearner && s.fault != copiesInBackground:
		if err := s.copy(ctx, t); s.fault != ignoresCopyError {
			return err
		}
	}
	return nil
}

// startCopy is the hook of the original sample.
func (s *kv) startCopy(partitionID string, from, to *clusterkit.Node) {
	if p, err := s.ck.PartitionByID(partitionID); err == nil && to.ID == s.ck.GetMyNodeID() {
		go func() { _ = s.copy(context.Background(), clusterkit.Transition{Partition: p.Index, Primary: from}) }()
	}
}

func (s *kv) copy(ctx context.Context, t clusterkit.Transition) error {
	if t.Primary == nil {
		return errors.New("the partition has no primary to copy from")
	}
	copied, err := s.call(ctx, *t.Primary, message{Op: "fetch", Partition: t.Partition, Version: t.Version})
	if err != nil {
		return err
	}
	if s.fault == copyKeepsDeleted {
		maps.DeleteFunc(copied, func(_ string, r row) bool { return r.Value == "" })
	}
	s.with(t.Partition, func(own *shard) {
		if s.fault == copyOverwrites {
			maps.Copy(own.Rows, copied)
		}
		own.Rows.merge(copied)
	})
	return nil
}

func (s *kv) fetch(ctx context.Context, m message) (all rows, err error) {
	if s.fault == skipsWaitVersion {
		m.Version = 0
	}
	if err := s.ck.WaitVersion(ctx, m.Version); err != nil {
		return nil, err
	}
	if !s.ck.IsPrimary(s.ck.Snapshot().Partitions[m.Partition]) {
		return nil, clusterkit.ErrNotPrimary
	}
	s.with(m.Partition, func(own *shard) { all = maps.Clone(own.Rows) })
	if s.fault == copiesOnePage && len(all) > pageRows {
		for _, key := range slices.Sorted(maps.Keys(all))[pageRows:] {
			delete(all, key)
		}
	}
	return all, nil
}

func (s *kv) with(partition int, f func(*shard)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shards[partition] == nil {
		s.shards[partition] = &shard{Rows: make(rows)}
	}
	f(s.shards[partition])
}

func (s *kv) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var m message
	var result rows
	err := json.NewDecoder(r.Body).Decode(&m)
	switch {
	case err != nil:
	case m.Op == "replicate":
		err = s.accept(m)
	case m.Op == "fetch":
		result, err = s.fetch(r.Context(), m)
	default:
		result, err = s.route(r.Context(), m)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_ = json.NewEncoder(w).Encode(result) // The caller notices a broken connection.
}

func (s *kv) call(ctx context.Context, to clusterkit.Node, m message) (result rows, err error) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	body, _ := json.Marshal(m)
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+to.IP+"/kv", bytes.NewReader(body))
	response, err := s.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err != nil || response.StatusCode != http.StatusOK {
		return nil, cmp.Or(err, errors.New(string(bytes.TrimSpace(body))))
	}
	err = json.Unmarshal(body, &result)
	return result, err
}
