package compare

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// checksumKeyCost is what a key counts toward the size of a range in addition to its bytes. Visiting a key takes
// much longer than hashing a byte.
const checksumKeyCost = 64

var errWrongPosition = errors.New("the storage is not at the log position of the comparison")

// digest summarizes one range of a replica. Replicas with equal data have equal digests.
type digest struct {
	sum uint64
	// next is the exclusive end of the range, or "" at the end of the partition.
	next string
	// bytes is the size of the range, including checksumKeyCost.
	bytes int
}

// checksumRequest describes the range that all replicas hash. Its position.Epoch and id identify the comparison.
type checksumRequest struct {
	id       uint64
	position replog.Position
	// The range starts at from, and ends with the key with which it reaches maxBytes.
	from     string
	maxBytes int
}

// Checksum asks the driver to hash a range of a local replica. The driver calls Open before it starts to write
// another storage batch. It then calls Run, concurrently with all other work, and finally ChecksumDone.
type Checksum struct {
	request   checksumRequest
	partition int
	layout    format.Layout

	iterator kv.Iterator
	digest   digest
	err      error
}

// Partition returns the index of the replica.
func (c *Checksum) Partition() int { return c.partition }

// Open fixes the state of storage that Run sees. It reads nothing.
func (c *Checksum) Open(store kv.Reader) {
	c.iterator, c.err = store.NewIterator(c.layout.Span(c.partition))
}

// Run reads the range, and releases the iterator. After an error the comparison has no verdict.
func (c *Checksum) Run() error {
	if c.err != nil {
		return c.err
	}
	err := c.checkPosition()
	if err == nil {
		c.digest = hashRange(c.iterator, []byte(c.request.from), c.request.maxBytes)
	}
	c.err = errors.Join(err, c.iterator.Close())
	c.iterator = nil
	return c.err
}

// checkPosition verifies the position in the iterator's own view, so that no error of timing can cause a mismatch.
func (c *Checksum) checkPosition() error {
	encoded, found := kv.SeekExact(c.iterator, c.layout.StateKey(c.partition))
	if !found {
		return errWrongPosition
	}
	state, err := format.DecodeAppliedState(encoded)
	if err == nil && state.Position != c.request.position {
		return errWrongPosition
	}
	return err
}

func hashRange(iterator kv.Iterator, from []byte, maxBytes int) (d digest) {
	hash := xxhash.New()
	var header []byte
	for ok := iterator.SeekGE(from); ok; ok = iterator.Next() {
		key, value := iterator.Key(), iterator.Value()
		if !format.IsReplicated(key) {
			continue
		}
		header = wire.AppendInt(wire.AppendBytes(header[:0], key), len(value))
		_, _ = hash.Write(header) // A hash never fails.
		_, _ = hash.Write(value)
		d.bytes += len(key) + len(value) + checksumKeyCost
		if d.bytes >= maxBytes {
			d.next = string(key) + "\x00"
			break
		}
	}
	d.sum = hash.Sum64()
	return d
}

// vote is the digest of one replica.
type vote struct {
	node   string
	digest digest
}

// describeVotes shows an operator which replicas agree.
func describeVotes(votes []vote) string {
	var parts []string
	for _, v := range votes {
		parts = append(parts, fmt.Sprintf("%s has the checksum %016x", v.node, v.digest.sum))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// judge returns the digest of more than half of the votes, and the nodes that have another one. If there is no
// such digest, it returns that of the first vote and blames no replica.
func judge(votes []vote) (verdict Verdict, accepted digest, outvoted []string) {
	for _, candidate := range votes {
		var others []string
		for _, v := range votes {
			if v.digest != candidate.digest {
				others = append(others, v.node)
			}
		}
		switch {
		case len(others) == 0:
			return VerdictEqual, candidate.digest, nil
		case 2*len(others) < len(votes):
			return VerdictOutvoted, candidate.digest, others
		}
	}
	return VerdictNoMajority, votes[0].digest, nil
}
