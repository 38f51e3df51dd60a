package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
)

func TestCheckout_NeverOversellsAndChangesNothingOnFailure(t *testing.T) {
	t.Parallel()
	cluster := clustertest.NewCluster(t, 3, newHandler)
	shop := cluster.App(0)
	nodetest.Expect(t, shop, "PUT /acme/stock/rope/many", 400)
	nodetest.Expect(t, shop, "PUT /acme/stock/rope/4", 200)
	nodetest.Expect(t, shop, "PUT /acme/stock/anvil/3", 200)
	var buyers sync.WaitGroup
	var sold atomic.Int32
	for i := range 9 {
		buyers.Go(func() {
			nodetest.Expect(t, shop, fmt.Sprintf("POST /acme/carts/%d/rope", i), 200)
			nodetest.Expect(t, shop, fmt.Sprintf("POST /acme/carts/%d/anvil", i), 200)
			if nodetest.Send(t, cluster.App(i%3), fmt.Sprintf("POST /acme/checkout/%d/%d", i, i)).Code == 200 {
				sold.Add(1)
			}
		})
	}
	buyers.Wait()
	if sold.Load() != 3 {
		t.Errorf("the shop sold %d anvils, want 3", sold.Load())
	}

	// The failed checkouts took no rope, so exactly one is left.
	nodetest.Expect(t, shop, "POST /acme/carts/ann/rope", 200)
	nodetest.Expect(t, shop, "POST /acme/checkout/ann/first", 200)
	nodetest.Expect(t, shop, "POST /acme/carts/ann/rope", 200)
	nodetest.Expect(t, shop, "POST /acme/checkout/ann/second", 409)

	nodetest.Expect(t, shop, "PUT /acme/stock/rope/5", 200)
	nodetest.Expect(t, shop, "POST /acme/checkout/ann/first", 409) // the ID is taken
	nodetest.Expect(t, shop, "POST /acme/checkout/ann/second", 200)
	nodetest.Expect(t, shop, "POST /acme/checkout/ann/third", 409) // the cart is empty
}

func TestListOrders_PagesThroughOneShop(t *testing.T) {
	t.Parallel()
	shop := clustertest.NewCluster(t, 3, newHandler).App(0)
	buy := func(name, id string) {
		nodetest.Expect(t, shop, "PUT /"+name+"/stock/rope/1", 200)
		nodetest.Expect(t, shop, "POST /"+name+"/carts/ann/rope", 200)
		nodetest.Expect(t, shop, "POST /"+name+"/checkout/ann/"+id, 200)
	}
	buy("other", "1000")
	var want, got []string
	for i := range pageSize + 3 {
		want = append(want, fmt.Sprint(1001+i))
		buy("acme", want[i])
	}
	after := ""
	for _, size := range []int{pageSize, 3, 0} {
		var page []order
		body := nodetest.Expect(t, shop, "GET /acme/admin/orders?after="+after, 200)
		if err := json.Unmarshal([]byte(body), &page); err != nil || len(page) != size {
			t.Fatalf("the page after %q has %d orders, want %d (error: %v)", after, len(page), size, err)
		}
		for _, o := range page {
			got = append(got, o.ID)
			after = o.ID
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got orders %v, want %v", got, want)
	}
}
