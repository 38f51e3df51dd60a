package rawtable

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// nextPriority returns what the next attempt asks for, after this one has had a conflict. It also claims the keys
// that were only written. Otherwise the commit could wait for their holder until its own priority has ended.
func (txn *Txn) nextPriority(conflicts int) protocol.Priority {
	claims := slices.Clone(txn.write.Reads)
	var claimed protocol.ClaimSet
	for _, read := range claims {
		claimed.Add(read, 0)
	}
	for key := range txn.mutations {
		if !claimed.Has(key) && len(claims) < protocol.MaxItems {
			claims = append(claims, protocol.Read{Key: key})
		}
	}
	return protocol.Priority{
		Claims: claims, Duration: protocol.PriorityDuration(conflicts, txn.elapsed), MaxWait: txn.maxWait,
	}
}

// limitWait keeps the next attempt from waiting for priority until a key that it renews has expired.
// remaining estimates the key's remaining TTL, and has no effect unless it is positive.
func (txn *Txn) limitWait(remaining time.Duration) {
	if limit := remaining / 2; limit > 0 {
		txn.maxWait = min(cmp.Or(txn.maxWait, limit), limit)
	}
}

// acquirePriority acquires a lock on the tag. The primary then delays the other writers of the claimed keys.
func (txn *Txn) acquirePriority(priority protocol.Priority) {
	txn.write.LockID = combiner.NewLockID() // The primary may grant the lock even if the request fails.
	for _, claim := range priority.Claims {
		txn.claims.Add(claim, 0)
	}
	if err := txn.sendPriority(priority); errors.Is(err, tableerr.ErrDenied) {
		// A role that only reads must not delay writers, so it continues without priority.
		txn.err = nil
		txn.write.LockID = 0
	}
}

func (txn *Txn) sendPriority(priority protocol.Priority) error {
	priority.Claims = policy.WritableClaims(access.FromContext(txn.ctx), priority.Claims)
	_, err := txn.send(&protocol.Request{
		Op: protocol.OpGetForUpdate, Keys: []protocol.Key{txn.write.Scope},
		LockID: txn.write.LockID, Priority: priority,
	})
	return err
}

// claimKeys extends the attempt's priority, if it has any, to keys that it is about to read.
func (txn *Txn) claimKeys(keys []protocol.Key) error {
	if txn.write.LockID == 0 {
		return nil
	}
	var added []protocol.Read
	for _, key := range keys {
		if claim := (protocol.Read{Key: key}); txn.claims.Add(claim, 0) {
			added = append(added, claim)
		}
	}
	if len(added) == 0 {
		return nil
	}
	return txn.sendPriority(protocol.Priority{Claims: added})
}

// fetchPage reads a page of a scan. The end of a page is unknown in advance. If the page exceeds the claims of an
// attempt with priority, fetchPage claims the rest of the prefix and reads it again.
func (txn *Txn) fetchPage(scan *txnScan, page protocol.Range) (*protocol.Response, error) {
	response, err := txn.send(&protocol.Request{Op: protocol.OpScan, Range: page})
	if err != nil || txn.write.LockID == 0 {
		return response, err
	}
	if _, covered := txn.claims.Covers(scan.keys.ReadUntil(page.NextStart(response))); covered {
		return response, nil
	}
	claim := scan.keys.ReadUntil("")
	txn.claims.Add(claim, 0)
	if err := txn.sendPriority(protocol.Priority{Claims: []protocol.Read{claim}}); err != nil {
		return nil, err
	}
	return txn.send(&protocol.Request{Op: protocol.OpScan, Range: page})
}
