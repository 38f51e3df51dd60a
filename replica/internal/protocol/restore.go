package protocol

import "slices"

// SealedMessage is the message of the StatusOverloaded with which a table refuses calls while a restore replaces it.
const SealedMessage = "a restore is about to replace the table"

// ReplacedTable returns the name by which a sealed restore reads the table that a hidden table replaces. Requests with
// the table's own name wait for the end of the seal. The argument is the storage name of the hidden table.
func ReplacedTable(hidden string) string { return hidden + "-replaced" }

// RenameTables replaces each table name in the request by the result of rename. It copies the slices that it changes,
// because the sender of a local request still uses them.
func (r *Request) RenameTables(rename func(name string) string) {
	r.Range.Table = rename(r.Range.Table)
	r.Write.Scope.Table = rename(r.Write.Scope.Table)
	r.Keys = slices.Clone(r.Keys)
	for i := range r.Keys {
		r.Keys[i].Table = rename(r.Keys[i].Table)
	}
	r.Write.Mutations = slices.Clone(r.Write.Mutations)
	for i := range r.Write.Mutations {
		key := &r.Write.Mutations[i].Key
		key.Table = rename(key.Table)
	}
	r.Write.Reads = renameReads(r.Write.Reads, rename)
	r.Priority.Claims = renameReads(r.Priority.Claims, rename)
}

func renameReads(reads []Read, rename func(string) string) []Read {
	reads = slices.Clone(reads)
	for i := range reads {
		reads[i].Key.Table = rename(reads[i].Key.Table)
	}
	return reads
}
