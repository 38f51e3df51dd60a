package tablebackup

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Options select what a restore writes.
type Options struct {
	// BackupID identifies the backup.
	BackupID string
	// BackupTime and Overwrite are as in Restore.
	BackupTime time.Time
	Overwrite  bool
	// Tables are the names to restore. Default: all.
	Tables []string
	// As, unless it is empty, is the new name of the only element of Tables.
	As string
	// Partial includes the state machines that have a Gap. It excludes Overwrite.
	Partial bool
	// Source is the Restore.Source of a restore that has more than tables. Default: a hash of the other options.
	Source string
	// Revision, if it exceeds those of the rows, is the highest fencing token that the source is known to have issued.
	Revision uint64
}

// Plan produces the requests of one run of a restore: Begin, then Convert for each chunk of the export, and then
// Publish.
type Plan struct {
	// Tables are the restored tables, with their new names.
	Tables []TableSummary
	// Skipped has the state machines that the restore leaves alone, because they are incomplete.
	Skipped []Gap

	summary *Summary
	options Options
	// newNames is indexed by the names in the backup.
	newNames map[string]string
	// isFiltered has the values of Snapshot.Version for which the plan omits or renames some keys.
	isFiltered map[uint64]bool
	// id is Restore.ID.
	id string
}

// Plan returns the plan of a restore. It returns an error if the options name a table that the backup lacks,
// or if CheckComplete fails.
func (s *Summary) Plan(options Options) (*Plan, error) {
	if options.As != "" && len(options.Tables) != 1 {
		return nil, errors.New("--as renames one table: select exactly one with --table")
	}
	if options.Partial && options.Overwrite {
		return nil, errors.New("an incomplete state machine never replaces a used one: omit --partial or --overwrite")
	}
	for _, name := range options.Tables {
		if _, found := s.tables[name]; !found {
			return nil, fmt.Errorf(`the backup has no table %q: "clusterkit verify-backup" lists its tables`, name)
		}
	}
	if err := s.CheckComplete(); err != nil {
		return nil, err
	}
	p := &Plan{summary: s, options: options, newNames: make(map[string]string), id: rand.Text()}
	for _, table := range s.Tables() {
		source := table.Name
		if len(options.Tables) > 0 && !slices.Contains(options.Tables, source) {
			continue
		}
		gap := slices.IndexFunc(s.Gaps, func(g Gap) bool { return g.Machine.Name == source })
		if gap >= 0 && !options.Partial {
			p.Skipped = append(p.Skipped, s.Gaps[gap])
			continue
		}
		table.Name = cmp.Or(options.As, source)
		p.Tables = append(p.Tables, table)
		p.newNames[source] = table.Name
	}
	p.isFiltered = make(map[uint64]bool)
	for version, sizes := range s.sizes {
		for table := range sizes {
			if name, selected := p.newNames[table]; !selected || name != table || !s.isCurrent(table, version) {
				p.isFiltered[version] = true
			}
		}
	}
	return p, nil
}

// ID returns the Restore.ID of the run.
func (p *Plan) ID() string { return p.id }

// Check returns the request that checks whether the cluster can take the tables.
func (p *Plan) Check() *Chunk {
	request := p.Begin()
	request.Restore.Step = StepCheck
	return request
}

// Begin returns the request that makes the same checks, and creates the hidden tables.
func (p *Plan) Begin() *Chunk {
	source := sha256.Sum256(fmt.Appendf(nil, "%q %q", p.options.BackupID, p.newNames)) // fmt sorts the map.
	return &Chunk{
		Format: Version, Revision: max(p.summary.revision, p.options.Revision), Clock: p.summary.clock,
		Restore: Restore{
			Step: StepBegin, ID: p.id, Source: cmp.Or(p.options.Source, hex.EncodeToString(source[:])),
			Overwrite: p.options.Overwrite, Tables: p.Tables, Hash: p.summary.hash,
			RaisesTokens: len(p.options.Tables) == 0,
		},
	}
}

// Convert returns the request that writes the selected keys, pieces of archives and parts with commands in an exported
// chunk, and their number, which may be 0.
func (p *Plan) Convert(exported *Chunk) (request *Chunk, items int64, err error) {
	var packer Packer
	var pieces []Part
	for _, part := range exported.Parts {
		if !p.summary.complete[part.Snapshot.ID] {
			continue
		}
		if machine := part.Snapshot.Machine; len(part.Archive) > 0 || len(part.Commands) > 0 {
			name, selected := p.newNames[machine.Name]
			if selected && p.summary.tables[machine.Name].Created == machine.Created {
				part.Snapshot.Machine = Machine{Name: name}
				pieces = append(pieces, part)
				items++
			}
			continue
		}
		err := Unpack(part.Entries, func(e Entry) {
			if name, selected := p.newNames[e.Table]; selected && p.summary.isCurrent(e.Table, part.Snapshot.Version) {
				e.Table = name
				packer.Add(e)
				items++
			}
		})
		if err != nil {
			return nil, 0, err
		}
	}
	return &Chunk{
		Format: Version, Parts: append([]Part{{Entries: packer.Bytes()}}, pieces...), Restore: p.writeStep(),
	}, items, nil
}

func (p *Plan) writeStep() Restore {
	return Restore{Step: StepWrite, ID: p.id, BackupTime: p.options.BackupTime}
}

// AppendWrite is Convert for the JSON forms. It appends nothing if the chunk has no selected items. isOrdered means
// that the request has parts of state machines, so that all earlier requests of that kind must have succeeded.
func (p *Plan) AppendWrite(b, exported []byte) (_ []byte, isOrdered bool, _ error) {
	members, isObject := bytes.CutSuffix(exported, []byte("}"))
	if outline := parseOutline(exported); isObject && outline != nil && p.takesWhole(outline) {
		step, err := json.Marshal(p.writeStep())
		return fmt.Appendf(append(b, members...), `,"restore":%s}`, step), false, err
	}
	chunk, err := Parse(exported)
	if err != nil {
		return b, false, err
	}
	request, items, err := p.Convert(chunk)
	if err != nil || items == 0 {
		return b, false, err
	}
	data, err := json.Marshal(request)
	return append(b, data...), len(request.Parts) > 1, err
}

// takesWhole reports whether a chunk has only keys, and Convert would keep each as it is.
func (p *Plan) takesWhole(exported *Chunk) bool {
	needsConversion := func(part Part) bool {
		snapshot := part.Snapshot
		return !p.summary.complete[snapshot.ID] || p.isFiltered[snapshot.Version] || snapshot.Machine.Name != "" ||
			len(part.Archive) > 0 || len(part.Commands) > 0
	}
	return exported.Catalog == nil && !slices.ContainsFunc(exported.Parts, needsConversion)
}

// Publish returns the request that completes the restore.
func (p *Plan) Publish() *Chunk {
	return &Chunk{Format: Version, Restore: Restore{Step: StepPublish, ID: p.id}}
}
