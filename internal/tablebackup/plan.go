package tablebackup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Options select what a restore writes.
type Options struct {
	// BackupID identifies the backup in at most 64 printable bytes.
	BackupID string
	// BackupTime and Overwrite are as in Restore.
	BackupTime time.Time
	Overwrite  bool
	// Tables are the names to restore. Default: all.
	Tables []string
	// As, unless it is empty, is the new name of the only element of Tables.
	As string
}

// Plan produces the requests of a restore: Begin, then Convert for each chunk of the export, and then Finish.
type Plan struct {
	// Tables are the restored tables, with their new names.
	Tables []TableSummary

	summary *Summary
	options Options
	// newNames is indexed by the names in the backup. targets is Restore.Targets.
	newNames, targets map[string]string
}

// Plan returns the plan of a restore. It returns an error if the options name a table that the backup lacks.
func (s *Summary) Plan(options Options) (*Plan, error) {
	if options.As != "" && len(options.Tables) != 1 {
		return nil, errors.New("--as renames one table: select exactly one with --table")
	}
	for _, name := range options.Tables {
		if _, found := s.tables[name]; !found {
			return nil, fmt.Errorf(`the backup has no table %q: "clusterkit verify-backup" lists its tables`, name)
		}
	}
	p := &Plan{summary: s, options: options, newNames: make(map[string]string), targets: make(map[string]string)}
	for _, table := range s.Tables() {
		source := table.Name
		if len(options.Tables) > 0 && !slices.Contains(options.Tables, source) {
			continue
		}
		table.Name = cmp.Or(options.As, source)
		p.Tables = append(p.Tables, table)
		p.newNames[source] = table.Name
		p.targets[table.Name] = options.BackupID + "/" + source
	}
	return p, nil
}

func (p *Plan) renames() bool { return p.options.As != "" && p.options.As != p.options.Tables[0] }

// Begin returns the request that checks the tables. Unless dryRun is set, it also records them, and raises the
// revisions above those of the backup.
func (p *Plan) Begin(dryRun bool) *Chunk {
	catalog := &Catalog{}
	for _, table := range p.Tables {
		catalog.Tables = append(catalog.Tables, table.Table)
	}
	return &Chunk{
		Format: Version, Revision: p.summary.revision, Clock: p.summary.clock, Catalog: catalog,
		Restore: Restore{Targets: p.targets, Overwrite: p.options.Overwrite, DryRun: dryRun, KeepTokens: p.renames()},
	}
}

// Convert returns the request that writes the selected keys of an exported chunk, and their number, which may be 0.
func (p *Plan) Convert(exported *Chunk) (request *Chunk, keys int64, err error) {
	var packer Packer
	for _, part := range exported.Parts {
		if !p.summary.complete[part.Snapshot.ID] {
			continue
		}
		err := Unpack(part.Entries, func(e Entry) {
			if name, selected := p.newNames[e.Table]; selected && p.summary.isCurrent(e.Table, part.Snapshot.Version) {
				e.Table = name
				packer.Add(e)
				keys++
			}
		})
		if err != nil {
			return nil, 0, err
		}
	}
	return &Chunk{
		Format: Version, Revision: p.summary.revision, Clock: p.summary.clock, Parts: []Part{{Entries: packer.Bytes()}},
		Restore: Restore{BackupTime: p.options.BackupTime, KeepTokens: p.renames()},
	}, keys, nil
}

// CheckKeys is like Convert, but the request only checks that none of the keys exists.
func (p *Plan) CheckKeys(exported *Chunk) (request *Chunk, keys int64, err error) {
	if request, keys, err = p.Convert(exported); err == nil {
		request.Restore = Restore{Targets: p.targets, DryRun: true}
	}
	return request, keys, err
}

// AllowOtherKeys makes Begin accept tables that are not empty. Call it when all requests of CheckKeys have succeeded.
func (p *Plan) AllowOtherKeys() { p.options.Overwrite = true }

// Finish returns the request that completes the restore. After it, the same restore needs Options.Overwrite.
func (p *Plan) Finish() *Chunk {
	return &Chunk{Format: Version, Restore: Restore{Targets: p.targets, Finish: true}}
}
