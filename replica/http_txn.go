package replica

import (
	"cmp"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"

	"github.com/skshohagmiah/clusterkit/replica/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// AnyTable is a [*Table] with any type of values.
type AnyTable interface {
	// Name returns the name of the table.
	Name() string

	usableDB() (*DB, error)
	checkInTxn(txn *Txn, key string) error
	writeInTxn(txn *Txn, write *mutationJSON) error
}

func (t *Table[V]) usableDB() (*DB, error) { return t.db, t.err }

func (t *Table[V]) checkInTxn(txn *Txn, key string) error { return t.In(txn).check(key) }

// writeInTxn has the effect of a PUT or a DELETE.
func (t *Table[V]) writeInTxn(txn *Txn, write *mutationJSON) error {
	view := t.In(txn)
	if write.Delete {
		return view.Delete(write.Key)
	}
	record, err := view.record(write.Key)
	if err != nil {
		return err
	}
	var current *V
	var options []WriteOption
	if record.Exists {
		entry, err := t.entry(write.Key, &record)
		if err != nil {
			return err
		}
		current = &entry.Value
		options = append(options, WithTTL(record.TTL))
	}
	if write.TTL != "" {
		options = append(options, withTTLText(write.TTL))
	}
	value, err := t.codec.FromJSON(write.Value, current)
	if err != nil {
		return fmt.Errorf("replica: write key %q of table %q: %w", write.Key, t.name, err)
	}
	return view.Set(write.Key, value, options...)
}

type transactionJSON struct {
	Tag        string          `json:"tag"`
	Conditions []conditionJSON `json:"conditions"`
	Writes     []mutationJSON  `json:"writes"`
}

type conditionJSON struct {
	Table    string  `json:"table"`
	Key      string  `json:"key"`
	Revision *uint64 `json:"revision,string"`
	Exists   *bool   `json:"exists"`
}

func (c *conditionJSON) holds(record protocol.Record) bool {
	if c.Exists != nil {
		return *c.Exists == record.Exists
	}
	return *c.Revision == record.Revision
}

type mutationJSON struct {
	Table  string          `json:"table"`
	Key    string          `json:"key"`
	Value  json.RawMessage `json:"value"`
	TTL    string          `json:"ttl"`
	Delete bool            `json:"delete"`
}

// TransactionHandler returns a handler that runs transactions on the given tables, for programs in other
// languages. A request is a POST with conditions and writes in JSON; see docs/tables-http.md. Like
// [Table.ServeHTTP], the handler needs ClusterKit.Authenticate to check credentials and roles.
//
// The error is [ErrInvalid] unless there is at least one table, and all have distinct names and belong to the same
// node or client.
func TransactionHandler(tables ...AnyTable) (http.Handler, error) {
	if len(tables) == 0 {
		return nil, fmt.Errorf("%w: TransactionHandler has no tables: pass at least one", ErrInvalid)
	}
	h := &transactionHandler{tables: make(map[string]AnyTable)}
	for _, table := range tables {
		r, err := table.usableDB()
		if err != nil {
			return nil, err
		}
		h.db = cmp.Or(h.db, r)
		if r != h.db || h.tables[table.Name()] != nil {
			return nil, fmt.Errorf("%w: table %q is repeated or has another owner: pass tables of one node or client",
				ErrInvalid, table.Name())
		}
		h.tables[table.Name()] = table
	}
	return h, nil
}

type transactionHandler struct {
	db     *DB
	tables map[string]AnyTable
}

func (h *transactionHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h.serve(w, h.db.router.Tracer().ContinueHTTP(r)); err != nil {
		writeError(w, err)
	}
}

func (h *transactionHandler) serve(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodPost {
		return methodNotAllowed(w, "POST")
	}
	query, err := parseQuery(r)
	if err := cmp.Or(err, checkParameters(query)); err != nil {
		return err
	}
	if preconditionsOf(r) != (preconditions{}) {
		return fmt.Errorf("%w: a transaction has If-Match or If-None-Match: use conditions in its body", ErrInvalid)
	}
	// A form on another site cannot send this content type.
	if mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); mediaType != "application/json" {
		return fmt.Errorf("%w: the Content-Type is %q: use application/json", ErrInvalid, mediaType)
	}
	release, err := policy.ReserveBytes(r.Context(), bodyBytes(r))
	if err != nil {
		return err
	}
	defer release()
	body, err := readBody(w, r)
	if err != nil {
		return err
	}
	if err := checkItemCount(body); err != nil {
		return err
	}
	request, err := parseTransaction(body)
	if err != nil {
		return err
	}
	var result struct {
		Revision uint64 `json:"revision,string"`
	}
	options := collectWriteOptions(append(idempotencyOptions(r, body), ReturnRevision(&result.Revision)))
	err = h.db.transact(r.Context(), request.Tag, func(txn *Txn) error { return h.run(txn, request) }, options)
	if err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, result)
}

// maxTransactionItems limits the conditions and writes of a request together. It leaves room for several
// conditions on each key.
const maxTransactionItems = 4 * protocol.MaxItems

// itemCount adds up the lengths of the JSON arrays that are decoded into it. It allocates no elements.
type itemCount int

func (c *itemCount) UnmarshalJSON(array []byte) error {
	var items []struct{}
	_ = json.Unmarshal(array, &items) // parseTransaction reports wrong types.
	*c += itemCount(len(items))
	return nil
}

// checkItemCount applies maxTransactionItems before the items are decoded, because the client's limit counts
// only the body.
func checkItemCount(body []byte) error {
	var counts struct{ Conditions, Writes itemCount }
	_ = json.Unmarshal(body, &counts) // parseTransaction reports a malformed body.
	if count := counts.Conditions + counts.Writes; count > maxTransactionItems {
		return fmt.Errorf("%w: the transaction has %d conditions and writes, and the limit is %d: divide it",
			ErrTooLarge, count, maxTransactionItems)
	}
	return nil
}

func parseTransaction(body []byte) (*transactionJSON, error) {
	var request transactionJSON
	if err := codec.UnmarshalStrict(body, &request); err != nil {
		return nil, fmt.Errorf("%w: the body is not a transaction: %w", ErrInvalid, err)
	}
	for i, condition := range request.Conditions {
		if (condition.Revision == nil) == (condition.Exists == nil) {
			return nil, fmt.Errorf("%w: condition %d needs either revision or exists", ErrInvalid, i)
		}
	}
	written := make(map[protocol.Key]bool)
	for i, write := range request.Writes {
		if write.Delete == (write.Value != nil) || (write.Delete && write.TTL != "") {
			return nil, fmt.Errorf("%w: write %d needs either a value with an optional ttl, or delete", ErrInvalid, i)
		}
		key := protocol.Key{Table: write.Table, Name: write.Key}
		if written[key] {
			return nil, fmt.Errorf("%w: write %d repeats a key: write each key once", ErrInvalid, i)
		}
		written[key] = true
	}
	return &request, nil
}

func (h *transactionHandler) run(txn *Txn, request *transactionJSON) error {
	if err := h.load(txn, request); err != nil {
		return err
	}
	for i, condition := range request.Conditions {
		if !condition.holds(txn.records[protocol.Key{Table: condition.Table, Name: condition.Key}]) {
			return fmt.Errorf("%w: condition %d, on key %q of table %q",
				ErrConditionFailed, i, condition.Key, condition.Table)
		}
	}
	for i := range request.Writes {
		write := &request.Writes[i]
		if err := h.tables[write.Table].writeInTxn(txn, write); err != nil {
			return err
		}
	}
	return nil
}

// load checks the keys of the request, and reads them in one round trip.
func (h *transactionHandler) load(txn *Txn, request *transactionJSON) error {
	var keys []protocol.Key
	for _, condition := range request.Conditions {
		keys = append(keys, protocol.Key{Table: condition.Table, Name: condition.Key})
	}
	for _, write := range request.Writes {
		keys = append(keys, protocol.Key{Table: write.Table, Name: write.Key})
	}
	for _, key := range keys {
		table := h.tables[key.Table]
		if table == nil {
			return fmt.Errorf("%w: this handler does not serve the table %q", ErrInvalid, key.Table)
		}
		if err := table.checkInTxn(txn, key.Name); err != nil {
			return err
		}
	}
	return txn.load(keys...)
}
