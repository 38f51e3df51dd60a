package ring

// Reduce exposes reduce, so that tests can choose the hash value.
func Reduce(l *Locator, sum uint64) int { return l.reduce(sum) }
