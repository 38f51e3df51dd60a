package tablehttp

import (
	"bytes"
	"cmp"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"fmt"
	"mime"
	"net/http"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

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

// NewTransactionHandler returns a handler that runs transactions on the tables. The error is ErrInvalid unless
// there is at least one table, and all have distinct names and the same DB.
func NewTransactionHandler(tables []*Table) (http.Handler, error) {
	if len(tables) == 0 {
		return nil, fmt.Errorf("%w: TransactionHandler has no tables: pass at least one", tableerr.ErrInvalid)
	}
	h := &transactionHandler{tables: make(map[string]*Table)}
	for _, table := range tables {
		if err := table.raw.Err(); err != nil {
			return nil, err
		}
		h.db = cmp.Or(h.db, table.raw.DB())
		if table.raw.DB() != h.db || h.tables[table.raw.Name()] != nil {
			return nil, fmt.Errorf("%w: table %q is repeated or has another owner: pass tables of one node or client",
				tableerr.ErrInvalid, table.raw.Name())
		}
		h.tables[table.raw.Name()] = table
	}
	return h, nil
}

type transactionHandler struct {
	db     *rawtable.DB
	tables map[string]*Table
}

func (h *transactionHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h.serve(w, h.db.Router().Tracer().ContinueHTTP(r)); err != nil {
		writeError(w, err)
	}
}

func (h *transactionHandler) serve(w http.ResponseWriter, r *http.Request) error {
	if err := checkHostMark(r); err != nil {
		return err
	}
	if r.Method != http.MethodPost {
		return methodNotAllowed(w, "POST")
	}
	query, err := parseQuery(r)
	if err := cmp.Or(err, checkParameters(query)); err != nil {
		return err
	}
	if preconditionsOf(r) != (preconditions{}) {
		return fmt.Errorf("%w: a transaction has If-Match or If-None-Match: use conditions in its body",
			tableerr.ErrInvalid)
	}
	// A form on another site cannot send this content type.
	if mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); mediaType != "application/json" {
		return fmt.Errorf("%w: the Content-Type is %q: use application/json", tableerr.ErrInvalid, mediaType)
	}
	release, err := policy.ReserveBytes(r.Context(), bodyBytes(r, maxBodyBytes))
	if err != nil {
		return err
	}
	defer release()
	body, err := readBody(w, r, maxBodyBytes)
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
	options := idempotencyOptions(r, body)
	options.RevisionOut = &result.Revision
	err = h.db.Transact(r.Context(), request.Tag, func(txn *rawtable.Txn) error { return h.run(txn, request) }, options)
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
	if bytes.Count(body, []byte(",")) < maxTransactionItems {
		return nil // A comma separates any two items.
	}
	var counts struct{ Conditions, Writes itemCount }
	_ = json.Unmarshal(body, &counts) // parseTransaction reports a malformed body.
	if count := counts.Conditions + counts.Writes; count > maxTransactionItems {
		return fmt.Errorf("%w: the transaction has %d conditions and writes, and the limit is %d: divide it",
			tableerr.ErrTooLarge, count, maxTransactionItems)
	}
	return nil
}

func parseTransaction(body []byte) (*transactionJSON, error) {
	var request transactionJSON
	if err := jsonv2.Unmarshal(body, &request, jsonv2.RejectUnknownMembers(true)); err != nil {
		return nil, fmt.Errorf("%w: the body is not a transaction: %w", tableerr.ErrInvalid, err)
	}
	for i, condition := range request.Conditions {
		if (condition.Revision == nil) == (condition.Exists == nil) {
			return nil, fmt.Errorf("%w: condition %d needs either revision or exists", tableerr.ErrInvalid, i)
		}
	}
	written := make(map[protocol.Key]bool)
	for i, write := range request.Writes {
		if write.Delete == (write.Value != nil) || (write.Delete && write.TTL != "") {
			return nil, fmt.Errorf("%w: write %d needs either a value with an optional ttl, or delete",
				tableerr.ErrInvalid, i)
		}
		key := protocol.Key{Table: write.Table, Name: write.Key}
		if written[key] {
			return nil, fmt.Errorf("%w: write %d repeats a key: write each key once", tableerr.ErrInvalid, i)
		}
		written[key] = true
	}
	return &request, nil
}

func (h *transactionHandler) run(txn *rawtable.Txn, request *transactionJSON) error {
	if err := h.load(txn, request); err != nil {
		return err
	}
	for i, condition := range request.Conditions {
		if !condition.holds(txn.Loaded(protocol.Key{Table: condition.Table, Name: condition.Key})) {
			return fmt.Errorf("%w: condition %d, on key %q of table %q",
				tableerr.ErrConditionFailed, i, condition.Key, condition.Table)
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
func (h *transactionHandler) load(txn *rawtable.Txn, request *transactionJSON) error {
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
			return fmt.Errorf("%w: this handler does not serve the table %q", tableerr.ErrInvalid, key.Table)
		}
		if err := txn.Check(table.raw, key.Name); err != nil {
			return err
		}
	}
	return txn.Load(keys...)
}

// writeInTxn has the effect of a PUT or a DELETE. The transaction has loaded the key.
func (t *Table) writeInTxn(txn *rawtable.Txn, write *mutationJSON) error {
	var options rawtable.WriteOptions
	if write.Delete {
		return txn.Delete(t.raw, write.Key, options)
	}
	record := txn.Loaded(t.raw.Key(write.Key))
	encoded, err := t.encodeJSON(write.Key, record.Exists, record.Value, write.Value)
	if err != nil {
		return err
	}
	if write.TTL != "" {
		if err := setTTL(&options, write.TTL); err != nil {
			return err
		}
	} else {
		options.KeepTTL(&record)
	}
	return txn.Set(t.raw, write.Key, options, func(protocol.Record) ([]byte, error) { return encoded, nil })
}
