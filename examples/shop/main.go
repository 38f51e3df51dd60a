// Command shop hosts online shops. A checkout is one transaction: it reduces the stock, stores
// the order and empties the cart, or it changes nothing.
//
// It shows Transact across three tables, and Scan with After and Limit. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./shop &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./shop &
//	curl -X PUT localhost:9080/acme/stock/anvil/5        # the shop "acme" has five anvils
//	curl -X POST localhost:9081/acme/carts/ann/anvil     # ann adds one to her cart
//	curl -X POST localhost:9080/acme/checkout/ann/1042   # creates order 1042; 409 if an item is sold out
//	curl 'localhost:9081/acme/admin/orders?after=1000'   # lists the 20 orders after the ID 1000
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

const pageSize = 20

var errSoldOut = errors.New("the item is sold out")

// order is a cart until the checkout gives it an ID.
type order struct {
	ID    string   `json:"id"`
	User  string   `json:"user"`
	Items []string `json:"items"`
}

type service struct {
	ck            *clusterkit.ClusterKit
	stock         *replica.Table[uint64] // by item
	carts, orders *replica.Table[order]  // by user, and by ID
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
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newHandler declares the tables. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	s := service{
		ck:     ck,
		stock:  replica.New[uint64](ck, "stock", replica.Options{}),
		carts:  replica.New[order](ck, "carts", replica.Options{}),
		orders: replica.New[order](ck, "orders", replica.Options{}),
	}
	mux := http.NewServeMux()
	mux.Handle("PUT /{shop}/stock/{item}/{count}", endpoint(s.setStock))
	mux.Handle("POST /{shop}/carts/{user}/{item}", endpoint(s.addToCart))
	mux.Handle("POST /{shop}/checkout/{user}/{order}", endpoint(s.checkout))
	mux.Handle("GET /{shop}/admin/orders", endpoint(s.listOrders)) // a real shop would require a login
	return mux
}

// tag returns the hash tag of a shop. All its keys share the tag, so a transaction can use them together.
func tag(r *http.Request) string { return url.PathEscape(r.PathValue("shop")) }

func key(r *http.Request, name string) string { return "{" + tag(r) + "}" + name }

func (s service) setStock(r *http.Request) (any, error) {
	count, err := strconv.ParseUint(r.PathValue("count"), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("%w: the count must be a whole number", replica.ErrInvalid)
	}
	return count, s.stock.Set(r.Context(), key(r, r.PathValue("item")), count)
}

func (s service) addToCart(r *http.Request) (any, error) {
	return s.carts.Update(r.Context(), key(r, r.PathValue("user")), func(cart *order, _ *replica.KeyState) error {
		cart.Items = append(cart.Items, r.PathValue("item"))
		return nil
	})
}

// checkout turns a cart into an order. The client chooses the order's ID, so a retry cannot order twice.
func (s service) checkout(r *http.Request) (any, error) {
	placed := order{ID: r.PathValue("order"), User: r.PathValue("user")}
	err := replica.Transact(r.Context(), s.ck, tag(r), func(txn *replica.Txn) error {
		cart, err := s.carts.In(txn).Get(key(r, placed.User))
		if err != nil {
			return fmt.Errorf("read the cart: %w", err)
		}
		for _, item := range cart.Items {
			count, err := s.stock.In(txn).Get(key(r, item))
			if err != nil {
				return fmt.Errorf("read the stock of %q: %w", item, err)
			}
			if count == 0 {
				return fmt.Errorf("%w: %q", errSoldOut, item)
			}
			if err := s.stock.In(txn).Set(key(r, item), count-1); err != nil {
				return err
			}
		}
		placed.Items = cart.Items
		return errors.Join(s.orders.In(txn).Set(key(r, placed.ID), placed, replica.IfAbsent()),
			s.carts.In(txn).Delete(key(r, placed.User)))
	})
	return placed, err
}

// listOrders returns one page of orders, sorted by ID.
func (s service) listOrders(r *http.Request) (any, error) {
	page := []order{}
	after := replica.After(key(r, r.FormValue("after")))
	for entry, err := range s.orders.Scan(r.Context(), key(r, ""), after, replica.Limit(pageSize)) {
		if err != nil {
			return nil, err
		}
		page = append(page, entry.Value)
	}
	return page, nil
}

// endpoint is an HTTP handler that returns a value to send as JSON, or an error.
type endpoint func(*http.Request) (any, error)

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	value, err := e(r)
	switch {
	case errors.Is(err, replica.ErrInvalid):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, errSoldOut), errors.Is(err, replica.ErrNotFound), errors.Is(err, replica.ErrConditionFailed):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(value) // It fails only if the client has disconnected.
	}
}
