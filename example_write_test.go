package clusterkit_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/skshohagmiah/clusterkit"
)

func ExampleClusterKit_Write() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	// The storage remembers the highest epoch of each partition, and rejects a former primary.
	visits, highestEpoch := 0, make(map[int]uint64) // concurrent writes of different keys would need a mutex
	countVisit := func(_ context.Context, token clusterkit.FencingToken) error {
		if token.Epoch < highestEpoch[token.Partition] {
			return errors.New("a newer primary has written")
		}
		highestEpoch[token.Partition] = token.Epoch
		visits++
		return nil
	}
	for range 3 {
		// On another node, a NotPrimaryError names the node to forward the request to.
		if err := ck.Write(context.Background(), "visits", countVisit); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(visits, "visits")
	// Output: 3 visits
}

func ExampleClusterKit_Read() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	values := map[string]string{"user:123": "Ann"}
	var found string
	err := ck.Read(context.Background(), "user:123", func(*clusterkit.Partition) error {
		found = values["user:123"]
		return nil
	})
	fmt.Println(found, err) // use the value only after Read has confirmed ownership
	// Output: Ann <nil>
}
