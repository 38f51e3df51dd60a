package nodelog

import (
	"encoding/binary"
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// A batch is a sequence of records: a kind, a partition, and
const (
	kindEntries = 1 // see replog.AppendEntries
	kindBegin   = 2 // epoch and index of the base
	kindDrop    = 3 // nothing
)

// maxPartitions bounds what a damaged record can ask for.
const maxPartitions = 1 << 20

func (b *batch) record(kind byte, partition int, fields ...uint64) {
	b.data = binary.AppendUvarint(append(b.data, kind), uint64(partition)) //#nosec G115 -- an index
	for _, f := range fields {
		b.data = binary.AppendUvarint(b.data, f)
	}
}

func (b *batch) entries(partition int, es []replog.Entry) {
	if len(es) == 0 {
		return
	}
	b.record(kindEntries, partition)
	b.data = replog.AppendEntries(b.data, es)
}

func (b *batch) begin(partition int, base replog.Place) {
	b.record(kindBegin, partition, base.Epoch, base.Index)
	b.moved = append(b.moved, moved{partition, false})
}

func (b *batch) drop(partition int) {
	b.record(kindDrop, partition)
	b.moved = append(b.moved, moved{partition, true})
}

// replay carries the records of a batch out that lies at a position. What concerns a
// partition before its log begins was written again later, or is gone.
func (l *Log) replay(at uint64, records []byte, partitions map[int]*replog.Log) error {
	r := fields.Reader{B: records}
	for len(r.B) > 0 && !r.Bad {
		kind, n := r.Take(1)[0], r.Uvarint()
		if n >= maxPartitions {
			r.Bad = true
			break
		}
		p := int(n) //#nosec G115 -- bounded
		log := partitions[p]
		switch kind {
		case kindEntries:
			es := replog.ReadEntries(&r)
			for log != nil && len(es) > 0 && es[0].Index <= log.Base().Index {
				es = es[1:] // they waited for this batch while the log went on
			}
			r.Bad = r.Bad || log != nil && !log.Extend(es)
		case kindBegin:
			if log == nil {
				log = &replog.Log{}
				partitions[p] = log
			}
			log.Restart(replog.Place{Epoch: r.Uvarint(), Index: r.Uvarint()})
			l.first[p] = at
		case kindDrop:
			delete(partitions, p)
			delete(l.first, p)
		default:
			r.Bad = true
		}
	}
	if r.Bad {
		return fmt.Errorf("%w: the records at byte %d make no sense; a newer version may have written them",
			ErrDamaged, l.ring.offset(at))
	}
	return nil
}
