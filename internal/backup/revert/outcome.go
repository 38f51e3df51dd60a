package revert

// Outcome is what a revert has done with a change. The zero value means that it has not decided yet.
type Outcome int

// The outcomes, in the order of a summary.
const (
	// Reverted means that this run has taken the change back.
	Reverted Outcome = iota + 1
	// AlreadyReverted means that the rows had their old values before this run.
	AlreadyReverted
	// Expired means that the row is absent, and that its old value has no time left.
	Expired

	// Overwritten means that a write that is not listed has followed the change.
	Overwritten
	// Rewritten is Overwritten for a row that has the change's new value all the same.
	Rewritten
	// DeletedLater is Overwritten for a row that is absent, as a listed change had left it.
	DeletedLater
	// Unverified means that nothing shows whether a deleted row has had a later change.
	Unverified
	// TransactionLeft means that another change of the transaction stays.
	TransactionLeft
	// NewerLeft means that a newer listed change of the row stays.
	NewerLeft
	// TooLarge means that the old values of the transaction do not fit in one write.
	TooLarge
	// Busy means that other writes got in the way of every attempt.
	Busy
)

var outcomeTexts = [...]struct{ name, explanation string }{
	Reverted:        {name: "reverted"},
	AlreadyReverted: {name: "already_reverted"},
	Expired:         {name: "expired"},
	Overwritten: {"overwritten", "a later write or expiry is not listed, and stands. " +
		"If it has built on the bad value, correct the row, or add its line"},
	Rewritten: {"rewritten", "the row has the listed value, but from a later write. " +
		"If that was a revert or a restore, pass --by-value"},
	DeletedLater: {"deleted_later", "the row was written and deleted again, so it stays absent. " +
		"If only a revert has done that, list the changes again, and add the later lines of the row"},
	Unverified: {"unverified", "nothing shows whether the row was written and deleted again, so it stays absent. " +
		"If the archive has a gap since then, as after a split, only --unverified brings the row back. " +
		"Otherwise give the archive with --archive, or list the changes again while the archiver runs"},
	TransactionLeft: {"transaction_left", "another change of the transaction stays. " +
		"If that cannot be resolved, --partial reverts this one alone"},
	NewerLeft: {"newer_left", "a newer listed change of the row stays"},
	TooLarge: {"too_large", "the old values of the transaction do not fit in one write. " +
		"To revert them one by one, pass --partial"},
	Busy: {"busy", "other writes got in the way of every attempt. Run the command again"},
}

// IsLeft reports whether the change stays, so that the operator has to look at it.
func (o Outcome) IsLeft() bool { return o >= Overwritten }

// String returns a name for filters, such as "overwritten".
func (o Outcome) String() string { return outcomeTexts[o].name }

// Explain says why a change was left, and what the operator can do. It returns "" unless IsLeft.
func (o Outcome) Explain() string { return outcomeTexts[o].explanation }
