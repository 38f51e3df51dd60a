package revert

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Change is a listed change of one row.
type Change struct {
	// Outcome is set by Run.
	Outcome Outcome

	undo
	line line
	// oldHash is the tablebackup.HashValue of the old value, or "" if the row was absent.
	oldHash string
}

// ReportLine returns the line of a change that Run has left, with the Outcome in the field "left". Parse accepts it.
func (c *Change) ReportLine() []byte {
	l := c.line
	l.Left = c.Outcome.String()
	return l.encode()
}

// Input is a set of listed changes.
type Input struct {
	// Changes is not empty, has no duplicates, and is ordered by revision, table and key.
	Changes []*Change
	// Formats is the value for tablebackup.RevertRequest.Formats.
	Formats map[string]uint32
}

// Parse decodes the lines of a Formatter. They may be in any order, repeated, or rewritten by jq. It returns an error
// if there is no line, or if any line is incomplete or was edited.
func Parse(text []byte) (*Input, error) {
	input := &Input{Formats: make(map[string]uint32)}
	decoder := json.NewDecoder(bytes.NewReader(text))
	for {
		offset := decoder.InputOffset()
		change, err := decodeChange(decoder)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", lineNumber(text, offset), err)
		}
		if known, found := input.Formats[change.Table]; found && known != change.FormatID {
			return nil, fmt.Errorf("line %d: table %q has had another type in an earlier line: "+
				"list only the changes since the table was created again", lineNumber(text, offset), change.Table)
		}
		input.Formats[change.Table] = change.FormatID
		input.Changes = append(input.Changes, change)
	}
	if len(input.Changes) == 0 {
		return nil, errors.New(`the input has no changes: check the period of "clusterkit table changes", and the filter`)
	}
	return input, input.removeDuplicates()
}

// decodeChange returns the next change, or io.EOF.
func decodeChange(decoder *json.Decoder) (_ *Change, err error) {
	var c Change
	switch err := decoder.Decode(&c.line); {
	case errors.Is(err, io.EOF):
		return nil, err
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.New("the input is cut off: list the changes again")
	case err != nil:
		return nil, fmt.Errorf(`this is not a line of "clusterkit table changes" (%w): `+
			"keep whole lines, as grep -h and jq 'select(...)' do", err)
	}
	if c.undo, err = unseal(&c.line); err != nil {
		return nil, err
	}
	if c.Old != nil {
		c.oldHash = tablebackup.HashValue(c.Old.Value)
	}
	return &c, nil
}

// removeDuplicates sorts the changes, and keeps one line of each. Two listings of one change differ if only one knows
// the previous revision, so it prefers that one.
func (in *Input) removeDuplicates() (err error) {
	compare := func(a, b *Change) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), strings.Compare(a.Table, b.Table),
			bytes.Compare(a.Key, b.Key))
	}
	slices.SortFunc(in.Changes, func(a, b *Change) int {
		return cmp.Or(compare(a, b), cmp.Compare(b.Previous, a.Previous))
	})
	in.Changes = slices.CompactFunc(in.Changes, func(a, b *Change) bool {
		isSame := compare(a, b) == 0
		if isSame && (a.oldHash != b.oldHash || a.NewHash != b.NewHash) {
			err = fmt.Errorf("two lines give key %.100q of table %q different changes with revision %d: "+
				"list all changes from one archive", a.Key, a.Table, a.Revision)
		}
		return isSame
	})
	return err
}

// OtherCluster returns the ID of a cluster that a line comes from and that differs from id, or "" if there is none.
func (in *Input) OtherCluster(id string) string {
	for _, c := range in.Changes {
		if c.ClusterID != "" && c.ClusterID != id {
			return c.ClusterID
		}
	}
	return ""
}

// CheckTransactions returns an error if the input has some changes of a transaction, but not all.
func (in *Input) CheckTransactions() error {
	listed := make(map[transactionID][]*Change)
	for _, c := range in.Changes {
		listed[c.transactionID()] = append(listed[c.transactionID()], c)
	}
	var example []*Change
	incomplete, lackingTables := 0, make(map[string]bool)
	for _, c := range in.Changes {
		changes := listed[c.transactionID()]
		if c != changes[0] {
			continue
		}
		lacking := tablesWithMissingChanges(changes)
		for _, table := range lacking {
			lackingTables[table] = true
		}
		if len(lacking) > 0 {
			example = changes
			incomplete++
		}
	}
	if incomplete == 0 {
		return nil
	}
	total := 0
	for _, count := range example[0].Transaction {
		total += count.Changes
	}
	return fmt.Errorf("the input has only %d of the %d changes of transaction %.130q (incomplete transactions: %d): "+
		"add the missing lines from the tables %q, or pass --partial to revert each change on its own",
		len(example), total, example[0].transactionID(), incomplete, slices.Sorted(maps.Keys(lackingTables)))
}

// tablesWithMissingChanges takes the listed changes of one transaction.
func tablesWithMissingChanges(changes []*Change) (tables []string) {
	for _, count := range changes[0].Transaction {
		missing := count.Changes
		for _, c := range changes {
			if c.Table == count.Table {
				missing--
			}
		}
		if missing > 0 {
			tables = append(tables, count.Table)
		}
	}
	return tables
}

// lineNumber returns the number of the line in which the first value after an offset starts.
func lineNumber(input []byte, offset int64) int {
	rest := bytes.TrimLeft(input[offset:], " \t\r\n")
	return 1 + bytes.Count(input[:len(input)-len(rest)], []byte("\n"))
}
