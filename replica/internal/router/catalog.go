package router

import "sync/atomic"

// CatalogVersion ties a watch or a scan to one table, although a later table may have the same name. It is the lowest
// topology version in the successful responses so far, or 0 before the first. Each request carries it, so a drop also
// ends a caller that has no request in flight. It is safe for concurrent use.
type CatalogVersion struct{ atomic.Uint64 }

// Observe records the TopologyVersion of a successful response.
func (v *CatalogVersion) Observe(version uint64) {
	for known := v.Load(); known == 0 || version < known; known = v.Load() {
		if v.CompareAndSwap(known, version) {
			return
		}
	}
}
