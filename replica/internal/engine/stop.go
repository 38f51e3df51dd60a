package engine

import "github.com/skshohagmiah/clusterkit/replica/internal/protocol"

// Refuse completes an operation with StatusRedirect. The driver calls it in the place of Submit.
func (e *Engine) Refuse(op *Operation, message string) {
	e.fail(op, protocol.StatusRedirect, message)
}

// Stop ends all primary roles, which completes their operations. A stale read completes when the driver
// cancels it. The driver must not call SetTopology afterwards.
func (e *Engine) Stop() {
	for _, p := range e.partitions {
		if p != nil && p.primary != nil {
			e.suspend(p)
		}
	}
}
