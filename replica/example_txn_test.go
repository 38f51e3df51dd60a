package replica_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// startShop starts a cluster of one node with two tables.
func startShop() (node *clusterkit.ClusterKit, stock *replica.Table[int], orders *replica.Table[string], stop func()) {
	dir, err := os.MkdirTemp("", "shop")
	if err != nil {
		log.Fatal(err)
	}
	node, err = clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: dir, Storage: clusterkit.StorageVolatile,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	stock = replica.New[int](node, "stock", replica.Options{})
	orders = replica.New[string](node, "orders", replica.Options{})
	if err := node.Start(); err != nil {
		log.Fatal(err)
	}
	return node, stock, orders, func() {
		_ = node.Stop()
		_ = os.RemoveAll(dir)
	}
}

// A checkout takes an item from the stock and records the order, or does neither.
func ExampleTransact() {
	node, stock, orders, stop := startShop()
	defer stop()
	ctx := context.Background()
	if err := stock.Set(ctx, "{acme}/tea", 1); err != nil {
		fmt.Println(err)
		return
	}

	const errSoldOut = replica.Error("sold out")
	checkout := func(order string) error {
		return replica.Transact(ctx, node, "acme", func(txn *replica.Txn) error {
			left, err := stock.In(txn).Get("{acme}/tea")
			if err != nil {
				return err
			}
			if left == 0 {
				return errSoldOut
			}
			if err := stock.In(txn).Set("{acme}/tea", left-1); err != nil {
				return err
			}
			return orders.In(txn).Set("{acme}/"+order, "tea")
		}, replica.WithIdempotencyKey(order))
	}
	fmt.Println(checkout("1042"))
	fmt.Println(checkout("1042")) // A repetition succeeds without an effect.
	fmt.Println(checkout("1043"))
	// Output:
	// <nil>
	// <nil>
	// sold out
}

func ExampleTable_ServeHTTP() {
	_, stock, _, stop := startShop()
	defer stop()
	mux := http.NewServeMux()
	mux.Handle("/stock/", http.StripPrefix("/stock/", stock))

	put := httptest.NewRecorder()
	mux.ServeHTTP(put, httptest.NewRequest(http.MethodPut, "/stock/tea?ttl=1h", strings.NewReader("12")))
	get := httptest.NewRecorder()
	mux.ServeHTTP(get, httptest.NewRequest(http.MethodGet, "/stock/tea", nil))
	fmt.Println(put.Code, get.Code, get.Body)
	// Output: 204 200 12
}

func ExampleTransactionHandler() {
	_, stock, orders, stop := startShop()
	defer stop()
	handler, err := replica.TransactionHandler(stock, orders)
	if err != nil {
		fmt.Println(err)
		return
	}

	const body = `{
		"tag": "acme",
		"conditions": [{"table": "orders", "key": "{acme}/1042", "exists": false}],
		"writes": [
			{"table": "orders", "key": "{acme}/1042", "value": "tea"},
			{"table": "stock", "key": "{acme}/tea", "value": 11}
		]
	}`
	for range 2 {
		request := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
		request.Header.Set("Content-Type", "application/json")
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		fmt.Println(response.Code)
	}
	// Output:
	// 200
	// 412
}
