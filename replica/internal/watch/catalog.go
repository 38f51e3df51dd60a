package watch

import "sync/atomic"

// catalogVersion ties a watch to one table, although a later table may have the same name. It is the lowest topology
// version in the successful responses of the watch, or 0 before the first. Each request carries it as its
// CatalogVersion, so the watch also ends if it has no poll in flight during the drop. It is safe for concurrent use.
type catalogVersion struct{ atomic.Uint64 }

func (v *catalogVersion) observe(version uint64) {
	for known := v.Load(); known == 0 || version < known; known = v.Load() {
		if v.CompareAndSwap(known, version) {
			return
		}
	}
}
