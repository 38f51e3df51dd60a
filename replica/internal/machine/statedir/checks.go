package statedir

import "cmp"

// Checks is what comparisons have shown about a state.
type Checks struct {
	// ResultDiffers and ChecksumDiffers describe a difference for an operator, or are empty.
	ResultDiffers   string `json:"result_differs,omitempty"`
	ChecksumDiffers string `json:"checksum_differs,omitempty"`
	// RepairedAt is the last command that any replica had applied at the last repair. Results up to it may differ.
	RepairedAt uint64 `json:"repaired_at,omitempty"`
	// Build identifies the last binary under which the state was compared.
	Build uint64 `json:"build,omitempty"`
	// IsNew means that the replica has got its first state late, and has not been in-sync since.
	IsNew bool `json:"is_new,omitempty"`
}

// Difference returns why the state needs a repair, or "".
func (c Checks) Difference() string { return cmp.Or(c.ResultDiffers, c.ChecksumDiffers) }

// Differs reports whether there is a Difference.
func (c Checks) Differs() bool { return c.Difference() != "" }
