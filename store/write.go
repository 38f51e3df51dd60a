package store

import (
	"cmp"
	"context"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
)

// writeKind says who wants a write.
type writeKind uint8

const (
	// kindOwn is a write of the program.
	kindOwn writeKind = iota
	// kindRepeat repeats a change for which Apply has failed. It does not wait for the followers, so that it blames
	// none. A comparison finds one that has missed it.
	kindRepeat
	// kindResend repeats the last change of an unsettled key, for a read.
	kindResend
)

// write locks a key, and applies and replicates the result of prepare, which it keeps. An error of prepare refuses the
// write.
func (s *Store) write(
	ctx context.Context, key string, kind writeKind, prepare func(context.Context, ownership.Token) ([]byte, error),
) error {
	// ClusterKit.Write takes any error of its function for a partial write, so a refusal goes around it.
	var refusal error
	err := s.ownership.Write(ctx, key, func(ctx context.Context, token ownership.Token) error {
		if refusal = s.checkNotRestoring(); refusal != nil {
			return nil
		}
		if refusal = s.awaitAbandoned(ctx, token.Partition); refusal != nil {
			return nil
		}
		change := Change{Partition: token.Partition, Key: key}
		if change.Data, refusal = prepare(ctx, token); refusal != nil {
			return nil
		}
		result, err := s.applyAndReplicate(ctx, token, kind, change)
		if result == resultRefused {
			refusal = err
			return nil
		}
		return err
	})
	return cmp.Or(err, refusal) // If the node has lost the partition, prepare may have read old data.
}

// applyAndReplicate writes a change, and tells the readers of its key the result. The caller has locked that key.
func (s *Store) applyAndReplicate(
	ctx context.Context, token ownership.Token, kind writeKind, change Change,
) (writeResult, error) {
	before := s.ownership.Topology().Partitions[token.Partition]
	w, result := &write{token: token, isRepeat: kind != kindOwn}, resultUnconfirmed
	replication, err := s.submit(ctx, w, change)
	if outcome.IsCertain(err) {
		result = resultRefused
	} else if err == nil && kind != kindRepeat {
		if err = replication.Wait(ctx); err == nil {
			err = s.ownership.ConfirmReplicas(ctx, before)
		}
		if err == nil {
			result = resultConfirmed
		}
	}
	s.endWrite(w, change, result)
	return result, err
}
