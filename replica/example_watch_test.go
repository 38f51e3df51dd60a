package replica_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
)

// startPrices starts a cluster of one node, on a network in memory, with a table that has three prices.
func startPrices() (prices *replica.Table[int], stop func()) {
	dir, err := os.MkdirTemp("", "prices")
	if err != nil {
		log.Fatal(err)
	}
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "10.0.0.1:8080", DataDir: dir, Storage: clusterkit.StorageVolatile,
		Network: simnet.New(1).Host("10.0.0.1"), Logger: slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{Insecure: true},
	})
	if err != nil {
		log.Fatal(err)
	}
	prices = replica.New[int](node, "prices", replica.Options{})
	if err := node.Start(); err != nil {
		log.Fatal(err)
	}
	err = prices.SetMany(context.Background(), map[string]int{"fruit/apple": 3, "fruit/pear": 4, "tea/green": 9})
	if err != nil {
		log.Fatal(err)
	}
	return prices, func() {
		if err := errors.Join(node.Stop(), os.RemoveAll(dir)); err != nil {
			log.Fatal(err)
		}
	}
}

func ExampleTable_Scan() {
	prices, stop := startPrices()
	defer stop()

	for entry, err := range prices.Scan(context.Background(), "", replica.After("fruit/apple"), replica.Limit(10)) {
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(entry.Key, entry.Value)
	}
	// Output:
	// fruit/pear 4
	// tea/green 9
}

// This example reads pages of two keys, beginning with the greatest.
func ExampleReverse() {
	prices, stop := startPrices()
	defer stop()

	last := "" // An empty key selects the first page.
	for {
		var page []string
		keys := prices.Keys(context.Background(), "", replica.Reverse(), replica.After(last), replica.Limit(2))
		for key, err := range keys {
			if err != nil {
				fmt.Println(err)
				return
			}
			page = append(page, key)
		}
		if len(page) == 0 {
			return
		}
		fmt.Println(page)
		last = page[len(page)-1]
	}
	// Output:
	// [tea/green fruit/pear]
	// [fruit/apple]
}

func ExampleTable_DeletePrefix() {
	prices, stop := startPrices()
	defer stop()

	fmt.Println(prices.DeletePrefix(context.Background(), "fruit/"))
	// Output: 2 <nil>
}

func ExampleTable_Watch() {
	prices, stop := startPrices()
	defer stop()
	ctx := context.Background()

	for event, err := range prices.Watch(ctx, "fruit/apple") {
		if err != nil {
			log.Print(err) // The watch resumes if it can. Otherwise the loop ends.
			continue
		}
		fmt.Println(event.Type, event.Key, event.Value)
		if event.Type == replica.EventDelete {
			break
		}
		if err := prices.Delete(ctx, "fruit/apple"); err != nil {
			fmt.Println(err)
			return
		}
	}
	// Output:
	// put fruit/apple 3
	// delete fruit/apple 0
}

// This example keeps a copy of a prefix, and continues later from a cursor.
func ExampleTable_WatchPrefix() {
	prices, stop := startPrices()
	defer stop()
	ctx := context.Background()

	fruit := make(map[string]int)
	var cursor replica.Cursor
	followUntil := func(last replica.EventType) {
		for event, err := range prices.WatchPrefix(ctx, "fruit/", replica.ResumeFrom(cursor)) {
			if err != nil {
				log.Print(err) // The watch resumes if it can. Otherwise the loop ends.
				continue
			}
			switch event.Type {
			case replica.EventPut:
				fruit[event.Key] = event.Value
			case replica.EventDelete, replica.EventExpire:
				delete(fruit, event.Key)
			case replica.EventResync:
				clear(fruit)
			case replica.EventSynced:
				fmt.Println("the copy is complete")
			}
			cursor = event.Cursor
			if event.Type == last {
				return
			}
		}
	}

	followUntil(replica.EventSynced)
	fmt.Println(fruit)
	if err := prices.Delete(ctx, "fruit/pear"); err != nil {
		fmt.Println(err)
		return
	}
	followUntil(replica.EventDelete)
	fmt.Println(fruit)
	// Output:
	// the copy is complete
	// map[fruit/apple:3 fruit/pear:4]
	// map[fruit/apple:3]
}
