package replication

// The tests use these kinds to build packets by hand.
const (
	MessageAppend = messageAppend
	MessageAck    = messageAck
)
