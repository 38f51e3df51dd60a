package call

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
)

// protocol names the stream of all functions. The number is the version of these messages, in which a number is
// a uvarint, and every other field follows its length:
//
//	request:  name | codecs | trace | topology version | number of partitions, or 0 | number of items | body
//	  body of a function:  all keys | for each item: length of its key, argument
//	  body of a query:     argument | for each item: partition
//	response: for each item: status, result or error
const protocol = "clusterkit.call.1"

// maxRequestBytes is the size at which a request takes no more items.
const maxRequestBytes = 4 << 20

// status is the result of an item on its owner.
type status byte

const (
	statusUnknown     status = iota // the function may have run
	statusDone                      // the body is the result
	statusFailed                    // the body is a functionError
	statusInvalid                   // this build cannot run the item
	statusRetry                     // the function has not run, and the caller looks for the owner again
	statusUnavailable               // the function has not run, and the owner has waited long enough
)

var errMalformed = errors.New("the other node has sent a malformed message")

type header struct {
	name, codecs string
	trace        []byte
	// version is the oldest topology by which the owner may decide.
	version uint64
	// partitions is the number of partitions to which the items of a query refer, and 0 for a function.
	partitions int
}

// task is an item on its owner.
type task struct {
	key       string // of a function
	partition int
	argument  []byte

	status status
	body   []byte
}

// appendRequest appends a request with about maxRequestBytes of the first items to b. It also returns their number.
func appendRequest(b []byte, h header, items []*Item) (request []byte, used int) {
	const overhead = 2 * binary.MaxVarintLen32
	keyBytes, size := 0, 0
	for ; used < len(items) && size < maxRequestBytes; used++ {
		keyBytes += len(items[used].Key)
		if size += len(items[used].Key) + overhead; h.partitions == 0 || used == 0 {
			size += len(items[used].Argument)
		}
	}
	items = items[:used]
	b = slices.Grow(b, size+len(h.name)+len(h.codecs)+len(h.trace)+4*overhead)
	b = appendField(appendField(appendField(b, h.name), h.codecs), h.trace)
	b = appendInt(appendInt(binary.AppendUvarint(b, h.version), h.partitions), used)
	if h.partitions > 0 {
		b = appendField(b, items[0].Argument)
		for _, item := range items {
			b = appendInt(b, item.partition)
		}
		return b, used
	}
	b = appendInt(b, keyBytes)
	for _, item := range items {
		b = append(b, item.Key...)
	}
	for _, item := range items {
		b = appendField(appendInt(b, len(item.Key)), item.Argument)
	}
	return b, used
}

// decodeRequest returns tasks from a pool, whose arguments refer to request.
func decodeRequest(request []byte, pool *slicePool[task]) (header, *[]task, error) {
	r := reader{rest: request}
	h := header{name: string(r.field()), codecs: string(r.field()), trace: r.field(), version: r.number()}
	h.partitions = r.atMost(topology.MaxPartitions)
	pooled := pool.getZeros(r.atMost(len(r.rest)))
	tasks := *pooled
	if first := r.field(); h.partitions > 0 {
		for i := range tasks {
			tasks[i] = task{partition: r.atMost(h.partitions - 1), argument: first}
		}
	} else {
		keys := string(first) // The keys share one allocation.
		for i := range tasks {
			length := r.atMost(len(keys))
			tasks[i].key, tasks[i].argument, keys = keys[:length], r.field(), keys[length:]
		}
	}
	return h, pooled, r.finish()
}

func encodeResponse(tasks []task) exchange.Message {
	size := 0
	for i := range tasks {
		size += 2 + len(tasks[i].body) + len(tasks[i].body)>>7 // A length takes a byte for each seven bits.
	}
	b := make([]byte, 0, size)
	for i := range tasks {
		b = appendField(append(b, byte(tasks[i].status)), tasks[i].body)
	}
	return slices.Collect(slices.Chunk(b, exchange.PieceBytes))
}

// decodeResponse sets the status and the body of each item.
func decodeResponse(response exchange.Message, items []*Item) error {
	var r reader
	if len(response) == 1 {
		r.rest = response[0]
	} else {
		r.rest = slices.Concat(response...)
	}
	for _, item := range items {
		item.status, item.Result = status(r.atMost(int(statusUnavailable))), r.field() //#nosec G115 -- checked
	}
	return r.finish()
}

func appendInt(b []byte, n int) []byte { return binary.AppendUvarint(b, uint64(n)) } //#nosec G115 -- not negative

func appendField[T string | []byte](b []byte, field T) []byte {
	return append(appendInt(b, len(field)), field...)
}

// reader takes a message apart. After a fault, its methods return zero values.
type reader struct {
	rest     []byte
	isBroken bool
}

func (r *reader) number() uint64 {
	if len(r.rest) > 0 && r.rest[0] < 0x80 {
		n := r.rest[0]
		r.rest = r.rest[1:]
		return uint64(n)
	}
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		*r = reader{isBroken: true}
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *reader) atMost(limit int) int {
	n := r.number()
	if n > uint64(limit) { //#nosec G115 -- not negative
		*r = reader{isBroken: true}
		return 0
	}
	return int(n) //#nosec G115 -- checked
}

func (r *reader) field() (field []byte) {
	length := r.atMost(len(r.rest))
	if length > len(r.rest) {
		*r = reader{isBroken: true}
		return nil
	}
	field, r.rest = r.rest[:length:length], r.rest[length:]
	return field
}

func (r *reader) finish() error {
	if r.isBroken || len(r.rest) > 0 {
		return errMalformed
	}
	return nil
}
