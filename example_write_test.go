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
	type value struct {
		number int
		stamp  clusterkit.Stamp
	}
	values := make(map[string]value) // concurrent writes of different keys would need a mutex
	for range 3 {
		err := ck.Write(context.Background(), "visits", func(ctx context.Context, o clusterkit.Ownership) error {
			v := value{values["visits"].number + 1, o.Stamp}
			values["visits"] = v
			return o.Replicate(ctx, func(_ context.Context, n clusterkit.Node) error {
				return fmt.Errorf("send %v to %s, which calls ApplyReplicated", v, n.Service("kv"))
			})
		})
		if err != nil { // a NotPrimaryError names the node to forward the request to
			log.Fatal(err)
		}
	}
	fmt.Println(values["visits"].number, "visits, the last in partition", values["visits"].stamp.Partition)
	// Output: 3 visits, the last in partition 0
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

func ExampleClusterKit_ApplyReplicated() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	// A replica receives the stamp from the primary. This one has an outdated epoch.
	stamp := clusterkit.Stamp{Partition: 3, Epoch: 0, Sequence: 17}
	err := ck.ApplyReplicated(context.Background(), stamp, func() error {
		fmt.Println("stored")
		return nil
	})
	fmt.Println("rejected:", errors.Is(err, clusterkit.ErrNotPrimary))
	// Output: rejected: true
}

func ExampleClusterKit_ServeCopy() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	// The primary receives these values from a learner, which takes them from its Transition.
	partition, version := 3, ck.Snapshot().Version
	values := map[int]map[string]string{3: {"user:123": "Ann"}}
	err := ck.ServeCopy(context.Background(), partition, version, func() error {
		fmt.Println("send", values[partition])
		return nil
	})
	fmt.Println(err)
	// Output:
	// send map[user:123:Ann]
	// <nil>
}
