package ring_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/ring"
)

func ExampleLocator_Locate() {
	l, err := ring.NewLocator(ring.XXHash64, 16)
	if err != nil {
		fmt.Println(err)
		return
	}
	p := l.Locate("user:42")
	fmt.Printf(ring.Format+"\n", p)
	// Output: partition-2
}

func ExampleParseHash() {
	h, err := ring.ParseHash("fnv1a")
	fmt.Println(h, h.Encoding(), err)
	_, err = ring.ParseHash("crc32")
	fmt.Println(err)
	// Output:
	// fnv1a uint32 <nil>
	// ring: Hash "crc32" is unknown: use one of xxhash64, fnv1a, md5
}

func ExampleHashTag() {
	fmt.Println(ring.HashTag("{acme}/order/7"))
	fmt.Println(ring.HashTag("user:123"))
	// Output:
	// acme true
	// user:123 false
}
