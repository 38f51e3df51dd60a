package access

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Any matches every table in a Grant, and every protocol in Role.Streams.
const Any = "*"

// TableProtocol is the stream protocol that carries the requests of tables.
const TableProtocol = "replica/requests"

// ErrDenied means that a node has rejected a client's credentials, or that its role lacks a permission.
var ErrDenied = errors.New("access denied")

// Role is a named set of permissions. clusterkit.ClientRole documents the fields.
type Role struct {
	Name    string
	Tokens  []string
	Grants  []Grant
	Operate bool
	Streams []string
	Limits  Limits
}

// Grant allows reading, and optionally writing, the keys of a table that start with a prefix.
type Grant struct {
	Table  string
	Prefix string
	Write  bool
}

// CoversTable reports whether the grant applies to a table.
func (g Grant) CoversTable(table string) bool { return g.Table == Any || g.Table == table }

// isApplicationTable reports whether an application could declare the table. The name of an internal table
// starts with a control character.
func isApplicationTable(table string) bool { return table != "" && table[0] >= ' ' }

// roleNamePattern matches one label of a DNS name (RFC 1123), because certificates contain role names.
var roleNamePattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// ValidateRoleName returns an error unless an application may give a role this name.
func ValidateRoleName(name string) error {
	if !roleNamePattern.MatchString(name) { // The error omits the name, which may be a misplaced token.
		return errors.New("the role name is invalid: use 1 to 63 characters from a-z, 0-9 and inner hyphens")
	}
	if name == "node" {
		return errors.New(`the role name "node" is reserved: use another name`)
	}
	return nil
}

// Validate returns an error for each invalid field except Tokens.
func (r *Role) Validate() error {
	errs := []error{ValidateRoleName(r.Name), r.Limits.Validate()}
	for i, g := range r.Grants {
		if !isApplicationTable(g.Table) {
			errs = append(errs, fmt.Errorf("Grants[%d].Table is %q: use the name of a table, or %q", i, g.Table, Any))
		}
		if strings.HasSuffix(g.Prefix, "*") {
			errs = append(errs, fmt.Errorf("Grants[%d].Prefix is %q, but a prefix is not a pattern: remove the *",
				i, g.Prefix))
		}
	}
	if slices.Contains(r.Streams, "") {
		errs = append(errs, fmt.Errorf("an element of Streams is empty: use the name of a protocol, or %q", Any))
	}
	return errors.Join(errs...)
}
