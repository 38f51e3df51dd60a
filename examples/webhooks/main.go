// Command webhooks delivers the events of many accounts to their servers, and retries those that fail. Each event
// arrives at least once, in any order, so a receiver should ignore a Webhook-Id that it has seen.
//
// It shows a unique field, an index, a queue apart from its history, and how to delete a tenant. To run it:
//
//	go build
//	export ALLOW_PRIVATE_URLS=true # only to try it on one machine
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./webhooks &
//	export JOIN_ADDR=127.0.0.1:8080
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 ./webhooks &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 ./webhooks &
//	TOKEN=$(openssl rand -hex 16)
//	ID=$(curl localhost:9080/accounts -d "email=ann@example.com&url=http://127.0.0.1:9999&token=$TOKEN" | jq -r .id)
//	curl -X PUT localhost:9081/accounts/$ID/events/order-1 -d '{"total":42}'
//	curl localhost:9082/accounts/$ID/events/order-1 # pending; failed after 7 s, because nothing listens on port 9999
//	curl localhost:9082/accounts/$ID/failures       # the latest 50; add ?after=NEXT for the page after them
//	curl -X DELETE localhost:9080/accounts/$ID
package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/mail"
	"net/netip"
	"net/url"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	pageSize     = 50
	maxBodyBytes = 64 << 10
	maxAttempts  = 4 // The pauses double from 1 s, so 18 attempts would span a day and a half.
)

var (
	errEmailTaken = errors.New("the e-mail address has an account")
	validEventID  = regexp.MustCompile(`^[\w-]{1,64}$`)
)

// accountID is a hash tag, a hyphen and a random part. The random part makes it a secret that grants access, and
// keeps the rows of a deleted account apart from those of the next one with the same address.
type accountID string

func (id accountID) tag() string {
	tag, _, _ := strings.Cut(string(id), "-")
	return tag
}

// key returns the key of one of the account's rows. key("") is that of the account, and a prefix of the others.
func (id accountID) key(name string) string { return "{" + id.tag() + "}" + string(id) + "/" + name }

type account struct{ Email, URL string }

// owner says which account has an e-mail address, and which sign-up has created it.
type owner struct {
	Account   accountID
	TokenHash [sha256.Size]byte
}

type delivery struct {
	Body     json.RawMessage `json:"body"`
	Status   string          `json:"status"` // pending, delivered or failed
	Attempts int             `json:"attempts"`
	Error    string          `json:"error,omitempty"` // of the last attempt
}

// task is the next attempt of a pending delivery.
type task struct {
	Account accountID
	Event   string
	Due     time.Time
}

// failure is an entry of the index. It has all that the list shows, so a page needs only one scan.
type failure struct {
	Event string `json:"event"`
	Error string `json:"error"`
}

type service struct {
	ck         *clusterkit.ClusterKit
	client     *http.Client
	emails     *replica.Table[owner]
	accounts   *replica.Table[account]
	deliveries *replica.Table[delivery]  // the history, by event
	queue      *replica.Table[task]      // only the pending deliveries, by event
	failures   *replica.Table[failure]   // only the failed deliveries, by the time of the failure
	deletions  *replica.Table[accountID] // the deleted accounts that may still have rows
}

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	s := newService(ck, newClient(os.Getenv("ALLOW_PRIVATE_URLS") == "true"))
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: s.routes(), ReadTimeout: 10 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newService declares the tables and their background work. Call it before the node starts.
func newService(ck *clusterkit.ClusterKit, client *http.Client) *service {
	s := declareTables(ck, client)
	// A new primary reconciles every row of these two tables, so they hold only unfinished work.
	s.queue.Reconcile(s.deliver)
	s.deletions.Reconcile(s.purge)
	return s
}

func declareTables(ck *clusterkit.ClusterKit, client *http.Client) *service {
	return &service{
		ck:         ck,
		client:     client,
		emails:     replica.New[owner](ck, "emails", replica.Options{}),
		accounts:   replica.New[account](ck, "accounts", replica.Options{}),
		deliveries: replica.New[delivery](ck, "deliveries", replica.Options{}),
		queue:      replica.New[task](ck, "queue", replica.Options{}),
		failures:   replica.New[failure](ck, "failures", replica.Options{}),
		deletions:  replica.New[accountID](ck, "deletions", replica.Options{}),
	}
}

func (s *service) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /accounts", endpoint(s.signUp))
	mux.Handle("DELETE /accounts/{account}", s.forAccount(s.deleteAccount))
	mux.Handle("PUT /accounts/{account}/events/{event}", s.forAccount(s.publish))
	mux.Handle("GET /accounts/{account}/events/{event}", s.forAccount(s.showDelivery))
	mux.Handle("GET /accounts/{account}/failures", s.forAccount(s.listFailures))
	return http.MaxBytesHandler(mux, maxBodyBytes)
}

// signUp claims an address and creates its account in one transaction, so neither can exist alone. That works because
// the hash tag derives from the address. After a 503, repeat the request with the same token to learn the account's ID.
//
// A changed address would have another tag than its account. To offer that, store the request in the account, and let
// a Reconcile function claim the new address, switch the account, and release the old one. A crash only delays those.
func (s *service) signUp(r *http.Request) (any, error) {
	address, addressErr := mail.ParseAddress(r.FormValue("email"))
	target, urlErr := url.Parse(r.FormValue("url"))
	switch {
	case addressErr != nil || len(address.Address) > 254:
		return nil, fmt.Errorf("%w: email must be an address such as ann@example.com", replica.ErrInvalid)
	case urlErr != nil || target.Host == "" || (target.Scheme != "http" && target.Scheme != "https"):
		return nil, fmt.Errorf("%w: url must be a URL such as https://example.com/hook", replica.ErrInvalid)
	case len(target.String()) > 2048:
		return nil, fmt.Errorf("%w: url must have at most 2048 bytes", replica.ErrInvalid)
	case len(r.FormValue("token")) < 16:
		return nil, fmt.Errorf("%w: token must be at least 16 random characters", replica.ErrInvalid)
	}
	email := strings.ToLower(address.Address)
	hash := sha256.Sum256([]byte(email)) // Unlike the address, its digits cannot end the tag with a brace.
	id := accountID(fmt.Sprintf("%x-%s", hash[:8], rand.Text()))
	claim := owner{Account: id, TokenHash: sha256.Sum256([]byte(r.FormValue("token")))}
	var stored owner
	err := replica.Transact(r.Context(), s.ck, id.tag(), func(txn *replica.Txn) (err error) {
		if stored, err = s.emails.In(txn).Get(emailKey(id, email)); !errors.Is(err, replica.ErrNotFound) {
			return err
		}
		stored = claim
		return errors.Join(s.emails.In(txn).Set(emailKey(id, email), claim),
			s.accounts.In(txn).Set(id.key(""), account{Email: email, URL: target.String()}))
	})
	if err == nil && stored.TokenHash != claim.TokenHash {
		return nil, errEmailTaken
	}
	return map[string]accountID{"id": stored.Account}, err
}

func emailKey(id accountID, email string) string { return "{" + id.tag() + "}" + email }

// transact runs a transaction that commits only if the account still exists. All writes for an account use it, so no
// row can appear after the account is deleted.
func (s *service) transact(ctx context.Context, id accountID, f func(*replica.Txn, account) error) error {
	return replica.Transact(ctx, s.ck, id.tag(), func(txn *replica.Txn) error {
		a, err := s.accounts.In(txn).Get(id.key(""))
		if err != nil {
			return err
		}
		return f(txn, a)
	})
}

// publish stores a delivery together with its task. The client chooses the event's ID, so a retry cannot publish twice.
func (s *service) publish(r *http.Request, id accountID) (any, error) {
	event := r.PathValue("event")
	if !validEventID.MatchString(event) {
		return nil, fmt.Errorf("%w: the event's ID must match %s", replica.ErrInvalid, validEventID)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil || !json.Valid(body) {
		return nil, fmt.Errorf("%w: the body must be JSON of at most %d bytes", replica.ErrInvalid, maxBodyBytes)
	}
	d := delivery{Body: body, Status: "pending"}
	return d, s.transact(r.Context(), id, func(txn *replica.Txn, _ account) error {
		if err := s.deliveries.In(txn).Set(id.key(event), d, replica.IfAbsent()); err != nil {
			return err
		}
		return s.queue.In(txn).Set(id.key(event), task{Account: id, Event: event}) // It is due immediately.
	})
}

func (s *service) showDelivery(r *http.Request, id accountID) (any, error) {
	return s.deliveries.Get(r.Context(), id.key(r.PathValue("event")))
}

// deliver makes one attempt when a task is due. It runs on the primary of the account.
func (s *service) deliver(ctx context.Context, key string, t task) (again time.Duration, err error) {
	if wait := time.Until(t.Due); wait > 0 {
		return wait, nil
	}
	a, accountErr := s.accounts.Get(ctx, t.Account.key(""))
	d, deliveryErr := s.deliveries.Get(ctx, key)
	if err = cmp.Or(accountErr, deliveryErr); err == nil {
		err = s.record(ctx, t, s.send(ctx, a.URL, t.Event, d.Body))
	}
	if errors.Is(err, replica.ErrNotFound) || errors.Is(err, replica.ErrConditionFailed) {
		return 0, nil // The account is deleted, or an earlier call has finished the delivery.
	}
	return 0, err
}

// record changes the history, the queue and the index together, so they agree after any crash.
func (s *service) record(ctx context.Context, t task, sendErr error) error {
	key := t.Account.key(t.Event)
	return s.transact(ctx, t.Account, func(txn *replica.Txn, _ account) error {
		d, err := s.deliveries.In(txn).Get(key)
		if err := cmp.Or(err, s.queue.In(txn).Delete(key, replica.IfExists())); err != nil {
			return err
		}
		d.Attempts++
		switch {
		case sendErr == nil:
			d.Status, d.Error = "delivered", ""
		case d.Attempts < maxAttempts:
			d.Error = fmt.Sprintf("%.200s", sendErr)
			t.Due = time.Now().Add(time.Second << (d.Attempts - 1))
			err = s.queue.In(txn).Set(key, t)
		default:
			d.Status, d.Error = "failed", fmt.Sprintf("%.200s", sendErr)
			// Keys sort as bytes, so the time has a fixed width. The event's ID makes the key unique.
			indexKey := t.Account.key(fmt.Sprintf("%019d/%s", time.Now().UnixNano(), t.Event))
			err = s.failures.In(txn).Set(indexKey, failure{Event: t.Event, Error: d.Error})
		}
		return errors.Join(err, s.deliveries.In(txn).Set(key, d))
	})
}

type failurePage struct {
	Failures []failure `json:"failures"`
	Next     string    `json:"next,omitempty"` // the query parameter "after" for the next page
}

// listFailures returns one page of the index, newest first. It reads only the rows of that page.
func (s *service) listFailures(r *http.Request, id accountID) (any, error) {
	page := failurePage{Failures: []failure{}}
	options := []replica.ScanOption{replica.Reverse(), replica.After(r.FormValue("after")), replica.Limit(pageSize)}
	for entry, err := range s.failures.Scan(r.Context(), id.key(""), options...) {
		if err != nil {
			return nil, err
		}
		page.Failures = append(page.Failures, entry.Value)
		if len(page.Failures) == pageSize {
			page.Next = url.QueryEscape(entry.Key)
		}
	}
	return page, nil
}

// deleteAccount removes an account and frees its address. Its other rows may be too many for one transaction, so it
// leaves a note for purge.
func (s *service) deleteAccount(r *http.Request, id accountID) (any, error) {
	return struct{}{}, s.transact(r.Context(), id, func(txn *replica.Txn, a account) error {
		return errors.Join(s.accounts.In(txn).Delete(id.key("")),
			s.emails.In(txn).Delete(emailKey(id, a.Email)),
			s.deletions.In(txn).Set(id.key(""), id))
	})
}

// purge deletes the rows of a deleted account. The note goes last, so the next primary continues after a crash.
func (s *service) purge(ctx context.Context, key string, id accountID) (again time.Duration, err error) {
	_, queueErr := s.queue.DeletePrefix(ctx, id.key(""))
	_, failuresErr := s.failures.DeletePrefix(ctx, id.key(""))
	_, deliveriesErr := s.deliveries.DeletePrefix(ctx, id.key(""))
	if err := errors.Join(queueErr, failuresErr, deliveriesErr); err != nil {
		return 0, err
	}
	return 0, s.deletions.Delete(ctx, key)
}

// send posts an event. It does not read the body of the response, which could be endless.
func (s *service) send(ctx context.Context, target, event string, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Webhook-Id", event)
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	_ = response.Body.Close() // The status has arrived, and nothing else matters.
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("the server responded with status %d", response.StatusCode)
	}
	return nil
}

// newClient returns a client for URLs that tenants have chosen. It follows no redirects.
func newClient(allowPrivate bool) *http.Client {
	dialer := &net.Dialer{Timeout: 5 * time.Second}
	if !allowPrivate {
		dialer.Control = refusePrivate
	}
	return &http.Client{
		Timeout:       10 * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: dialer.DialContext, TLSHandshakeTimeout: 5 * time.Second,
			MaxResponseHeaderBytes: maxBodyBytes, DisableKeepAlives: true,
		},
	}
}

// refusePrivate keeps tenants away from your own network, including the nodes' APIs. It sees each address after the DNS
// lookup, so a name cannot hide one. If your hosts have public addresses or use NAT64, refuse those ranges too.
func refusePrivate(_, address string, _ syscall.RawConn) error {
	target, err := netip.ParseAddrPort(address)
	ip := target.Addr().Unmap()
	if err != nil || !ip.IsGlobalUnicast() || ip.IsPrivate() || netip.MustParsePrefix("100.64.0.0/10").Contains(ip) {
		return errors.New("the address is not public")
	}
	return nil
}

// forAccount returns an endpoint that calls f if the account in the path exists.
func (s *service) forAccount(f func(*http.Request, accountID) (any, error)) endpoint {
	return func(r *http.Request) (any, error) {
		id := accountID(r.PathValue("account"))
		if _, err := s.accounts.Get(r.Context(), id.key("")); err != nil {
			return nil, err
		}
		return f(r, id)
	}
}

// endpoint is an HTTP handler that returns a value to send as JSON, or an error.
type endpoint func(*http.Request) (any, error)

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	value, err := e(r)
	switch {
	case errors.Is(err, replica.ErrInvalid), errors.Is(err, replica.ErrTooLarge):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, replica.ErrNotFound):
		http.Error(w, "the account or the event does not exist", http.StatusNotFound)
	case errors.Is(err, errEmailTaken), errors.Is(err, replica.ErrConditionFailed):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable) // The request may have had an effect: repeat it.
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(value) // It fails only if the client has disconnected.
	}
}
