package revert

import (
	"context"
	"maps"
	"slices"
	"strings"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// absent is the value of a row that does not exist.
const absent = "-"

var modelTable = &topology.Table{Name: "stock"}

type modelRow struct {
	value    string
	revision uint64
}

// modelWrite is a transaction of the application. The maps are indexed by key.
type modelWrite struct {
	isBad         bool
	before, after map[string]string
}

// model is a cluster with one table and one partition, and an operator who lists each of its bad writes immediately.
// The index of a log entry is its revision.
type model struct {
	rows     map[string]modelRow
	revision uint64
	// revisions has that of each key's last change, even if that has deleted it.
	revisions map[string]uint64
	history   []modelWrite
	formatter Formatter
	lines     []string
	// log has the changes after the entry logBase.
	log     []tablebackup.Change
	logBase uint64
	// omitsPrevious makes each line come from a list of its own.
	omitsPrevious bool
	// rowWrites counts the rows that reverts have written.
	rowWrites int
}

func newModel() *model {
	return &model{rows: make(map[string]modelRow), revisions: make(map[string]uint64)}
}

func (m *model) get(key string) string {
	if row, exists := m.rows[key]; exists {
		return row.value
	}
	return absent
}

func (m *model) set(key, value string) {
	if value != absent || m.get(key) != absent {
		entry := tablebackup.Entry{Table: modelTable.Name, Key: []byte(key)}
		m.log = append(m.log, tablebackup.Change{Kind: tablebackup.ChangePut, Revision: m.revision, Entry: entry})
	}
	if m.rows[key] = (modelRow{value, m.revision}); value == absent {
		delete(m.rows, key)
	}
}

func entryOf(value string) *tablebackup.Entry {
	if value == absent {
		return nil
	}
	return &tablebackup.Entry{Value: []byte(value)}
}

func (m *model) commit(isBad bool, values map[string]string) {
	m.revision++
	write := modelWrite{isBad: isBad, before: make(map[string]string), after: maps.Clone(values)}
	maps.DeleteFunc(write.after, func(key, value string) bool { return value == absent && m.get(key) == absent })
	for _, key := range slices.Sorted(maps.Keys(write.after)) {
		write.before[key] = m.get(key)
		if m.omitsPrevious && m.get(key) == absent {
			delete(m.revisions, key)
		}
		change := archive.RowChange{
			Table: modelTable, Key: []byte(key), Old: entryOf(m.get(key)), New: entryOf(values[key]),
			Revision: m.revision, OldRevision: m.revisions[key],
			TransactionTables: slices.Repeat([]string{"stock"}, len(write.after)),
		}
		if m.revisions[key] = m.revision; isBad {
			m.list(change)
		}
		m.set(key, values[key])
	}
	m.history = append(m.history, write)
}

func (m *model) list(change archive.RowChange) {
	var trail *Trail
	if change.New == nil {
		trail = &Trail{Partitions: 1, Through: position{Epoch: 1, Index: m.revision}}
	}
	m.lines = append(m.lines, string(m.formatter.FormatLine(change, trail)))
}

type sendFunc func(*tablebackup.RevertRequest) (tablebackup.RevertResponse, error)

// modelCluster reads the log of a model, and passes the other requests to send.
type modelCluster struct {
	model *model
	send  sendFunc
}

func (modelCluster) ID() string { return "" }

func (c modelCluster) Revert(_ context.Context, r *tablebackup.RevertRequest) (tablebackup.RevertResponse, error) {
	return c.send(r)
}

func (c modelCluster) Changes(_ context.Context, r tablebackup.ChangesRequest) (tablebackup.Changes, error) {
	page := tablebackup.Page{Through: tablebackup.Position{Epoch: 1, Index: c.model.revision}}
	if len(r.Positions) == 0 || r.Positions[0].Epoch == 0 || r.Positions[0].Index < c.model.logBase {
		page.Gap = "the log is too short"
	} else {
		var entries tablebackup.LogPacker
		for _, change := range c.model.log {
			if change.Revision > r.Positions[0].Index {
				entries.Add(change.Revision, 0, change)
			}
		}
		page.Entries = entries.Bytes()
	}
	return tablebackup.Changes{Version: 1, Partitions: 1, Pages: []tablebackup.Page{page}}, nil
}

func (m *model) send(request *tablebackup.RevertRequest) (response tablebackup.RevertResponse, _ error) {
	for _, read := range request.Reads {
		var state tablebackup.RowState
		if row, exists := m.rows[string(read.Key)]; exists {
			state = tablebackup.RowState{Revision: row.revision, Hash: tablebackup.HashValue([]byte(row.value))}
		}
		response.States = append(response.States, state)
	}
	hasChanged := func(w tablebackup.RowWrite) bool { return m.rows[string(w.Key)].revision != w.IfRevision }
	for _, write := range request.Writes {
		if slices.ContainsFunc(write, hasChanged) {
			response.Results = append(response.Results, tablebackup.WriteResult{Conflict: true})
			continue
		}
		m.revision++
		for _, row := range write {
			value := absent
			if row.Content != nil {
				value = string(row.Content.Value)
			}
			m.set(string(row.Key), value)
			m.rowWrites++
		}
		response.Results = append(response.Results, tablebackup.WriteResult{Revision: m.revision})
	}
	return response, nil
}

// sendTwice loses the first response to each request.
func (m *model) sendTwice(request *tablebackup.RevertRequest) (tablebackup.RevertResponse, error) {
	_, _ = m.send(request)
	return m.send(request)
}

// revert returns the changes with their outcomes, oldest first.
func (m *model) revert(t rapid.TB, options Options, send sendFunc) (changes []*change, _ error) {
	t.Helper()
	input, err := Read(context.Background(), strings.NewReader(strings.Join(m.lines, "")), func(int) {})
	mustSucceed(t, err)
	defer input.Close()
	options.observe = func(c *change) { changes = append(changes, c) }
	result, err := Run(context.Background(), input, modelCluster{model: m, send: send}, options)
	if err == nil && (result.Decided() != input.Len() || len(changes) != input.Len()) {
		t.Fatalf("%d of %d changes have an outcome", result.Decided(), input.Len())
	}
	slices.SortFunc(changes, compareChanges)
	return changes, err
}

// mustRevert returns the outcomes, oldest first.
func (m *model) mustRevert(t rapid.TB, options Options, send sendFunc) string {
	t.Helper()
	changes, err := m.revert(t, options, send)
	mustSucceed(t, err)
	var outcomes []string
	for _, c := range changes {
		outcomes = append(outcomes, c.Outcome.String())
	}
	return strings.Join(outcomes, " ")
}

// play commits writes such as "x=1,y=2". A leading "!" marks a bad one. All keys get one hash tag.
func play(script string) *model {
	m := newModel()
	for write := range strings.FieldsSeq(script) {
		pairs, isBad := strings.CutPrefix(write, "!")
		values := make(map[string]string)
		for pair := range strings.SplitSeq(pairs, ",") {
			key, value, _ := strings.Cut(pair, "=")
			values["{a}"+key] = value
		}
		m.commit(isBad, values)
	}
	return m
}

func (m *model) String() string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		pairs = append(pairs, strings.TrimPrefix(key, "{a}")+"="+m.get(key))
	}
	return strings.Join(pairs, ",")
}
