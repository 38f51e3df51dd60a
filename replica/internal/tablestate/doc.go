// Package tablestate evaluates the requests for tables, and turns writes into log entries. It is one half of package
// engine, and runs on top of a replication.Node. It is pure, and not safe for concurrent use.
//
// Suppose two callers each create the key "alice" if it is absent, 0.1 ms apart, and a commit takes 1 ms:
//
//  1. [Evaluator.Submit] starts a lookup of "alice" for each. Storage has no such key.
//  2. The first write passes its check, and becomes entry 900. The primary notes the new record in its overlay.
//  3. The second write does not wait for that commit. It finds the record in the overlay, and is refused.
//  4. Both responses wait until entry 900 is applied. A failover before that could discard the entry, and then
//     neither "created" nor "the key exists" would be true.
//
// primary.go describes this pipeline. listener.go has everything that replication reports to this package.
//
// An entry holds the effect of a write, such as "put these bytes", and not its request. Followers therefore decide
// nothing and run no code of the program, so two builds cannot read one log differently. A log of requests would lose
// writes when a new build replays them under new rules. The cost is that a small change to a large value logs the whole
// value.
//
// # Overviews
//
// Each mechanism has one overview next to its code:
//
//	write pipeline    primary.go     expiry            expiry.go, deadline.go, renewals.go
//	admission         admission.go   watches           watch.go, package history
//	overlay           overlay.go     row cache         cache.go, package rowcache
//	read validation   write.go       dropped tables    clear.go, purge.go
//	retry receipts    receipts.go    restored tables   restore.go
//	locks             package locks  exports           export.go
//	idle primaries    sleep.go
package tablestate
