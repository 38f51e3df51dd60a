package replica_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
)

// machine is one on a network in memory, so that examples need no ports.
var machine = simnet.New(1).Host("127.0.0.1")

// node returns a node that is not started. A program leaves Network, DataDir and Logger
// out.
func node() (*clusterkit.ClusterKit, func()) {
	dir, err := os.MkdirTemp("", "replica-example-")
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", Volatile: true,
		Network: machine, DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	return ck, func() {
		if err := ck.Stop(); err != nil {
			log.Fatal(err)
		}
		_ = os.RemoveAll(dir)
	}
}

// A session cache: any node takes any request, and a session goes an hour after its
// last change.
func Example_sessions() {
	type Session struct {
		User  string
		Since time.Time
	}
	ck, stop := node()
	defer stop()
	sessions := replica.New[Session](ck, "sessions", replica.Options{Expire: time.Hour})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := sessions.Set(ctx, "4f1c", Session{User: "ann", Since: time.Now()}); err != nil {
		log.Fatal(err)
	}
	s, err := sessions.Get(ctx, "4f1c")
	fmt.Println(s.User, err)
	none, err := sessions.Get(ctx, "another")
	fmt.Printf("%q %v\n", none.User, err)
	// Output:
	// ann <nil>
	// "" <nil>
}

// A counter that counts each request once, however often it is tried and on whichever
// node.
func Example_counter() {
	ck, stop := node()
	defer stop()
	counters := replica.New[int](ck, "counters", replica.Options{})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	add := func(n *int, _ *replica.Tx) error { *n++; return nil }
	arrived := time.Now() // part of the request, as its ID is
	for _, request := range []string{"r1", "r2", "r2"} {
		total, err := counters.Update(ctx, "visits", add, replica.ID(request, arrived))
		fmt.Println(request, total, err)
	}
	// Output:
	// r1 1 <nil>
	// r2 2 <nil>
	// r2 2 <nil>
}

// A ticket office: however many buy at once, on whichever nodes, none is sold twice.
func ExampleMethod() {
	const errSoldOut = replica.Error("sold out")
	ck, stop := node()
	defer stop()
	tickets := replica.New[int](ck, "tickets", replica.Options{}) // how many are left
	buy := replica.Method(tickets, "buy", func(left *int, _ *replica.Tx, n int) (int, error) {
		if *left < n {
			return 0, errSoldOut
		}
		*left -= n
		return *left, nil
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := tickets.Set(ctx, "concert", 3); err != nil {
		log.Fatal(err)
	}
	for range 2 {
		left, err := buy(ctx, "concert", 2)
		fmt.Println(left, err, errors.Is(err, errSoldOut))
	}
	// Output:
	// 1 <nil> false
	// 0 sold out true
}

// A warehouse with any number of goods: a sale touches one of them.
func ExampleMap() {
	type Warehouse struct {
		City  string
		Stock replica.Map[string, int]
	}
	ck, stop := node()
	defer stop()
	warehouses := replica.New[Warehouse](ck, "warehouses", replica.Options{})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if _, err := warehouses.Update(ctx, "north", func(w *Warehouse, _ *replica.Tx) error {
		apples, _ := w.Stock.Get("apples")
		w.Stock.Set("apples", apples+5)
		w.Stock.Set("pears", 2)
		return nil
	}); err != nil {
		log.Fatal(err)
	}
	err := warehouses.View(ctx, "north", func(w *Warehouse) error {
		for what, n := range w.Stock.All() {
			fmt.Println(what, n)
		}
		return nil
	})
	fmt.Println(err)
	// Output:
	// apples 5
	// pears 2
	// <nil>
}

// Other languages have the table by HTTP, in JSON.
func ExampleTable_ServeHTTP() {
	type Session struct{ User string }
	ck, stop := node()
	defer stop()
	sessions := replica.New[Session](ck, "sessions", replica.Options{Expire: time.Hour})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/sessions/", http.StripPrefix("/sessions/", sessions))
	for _, r := range []*http.Request{
		httptest.NewRequest("PUT", "/sessions/4f1c", strings.NewReader(`{"User": "ann"}`)),
		httptest.NewRequest("GET", "/sessions/4f1c", nil),
	} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r)
		fmt.Printf("%d [%s]\n", w.Code, w.Body)
	}
	// Output:
	// 204 []
	// 200 [{"User":"ann"}]
}

// Pages that may be a second old are read from a copy on the node itself.
func ExampleTable_GetNear() {
	ck, stop := node()
	defer stop()
	pages := replica.New[string](ck, "pages", replica.Options{})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := pages.Set(ctx, "front", "news"); err != nil {
		log.Fatal(err)
	}
	page, err := pages.GetNear(ctx, "front", time.Second)
	fmt.Println(page, err)
	// Output: news <nil>
}

// journal is a replica.Machine: the lines of one partition.
type journal []string

func (j *journal) Apply(b *replica.Batch) error {
	for i, c := range b.Commands {
		*j = append(*j, string(c.Body))
		b.Commands[i].Answer = fmt.Appendf(nil, "line %d", len(*j))
	}
	return nil
}

func (j *journal) Read([]byte) ([]byte, error) { return []byte(strings.Join(*j, "; ")), nil }

func (j *journal) Snapshot() func(io.Writer) error {
	lines := slices.Clone(*j)
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(lines) }
}

func (j *journal) Restore(from io.Reader, install func(swap func() error) error) error {
	var lines journal
	if err := json.NewDecoder(from).Decode(&lines); err != nil {
		return err
	}
	return install(func() error { *j = lines; return nil })
}

// A state of your own: every replica applies the same commands in the same order.
func ExampleLog() {
	ck, stop := node()
	defer stop()
	journals := replica.NewLog(ck, "journal", func(int) (replica.Machine, error) {
		return new(journal), nil
	}, replica.LogOptions{})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for _, line := range []string{"ann came", "ann went"} {
		answer, err := journals.Do(ctx, "front door", []byte(line))
		fmt.Println(string(answer), err)
	}
	all, err := journals.Read(ctx, "front door", nil)
	fmt.Println(string(all), err)
	// Output:
	// line 1 <nil>
	// line 2 <nil>
	// ann came; ann went <nil>
}

// A program outside the cluster uses the table as the nodes do, and goes on when they fail.
func ExampleDial() {
	type Session struct{ User string }
	ck, stop := node()
	defer stop()
	inside := replica.New[Session](ck, "sessions", replica.Options{Expire: time.Hour})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	// without WithDialer, which is for the network in memory
	c, err := client.New([]string{"127.0.0.1:8080"}, client.WithDialer(dial))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	outside, err := replica.Dial[Session](c, "sessions", replica.Options{Expire: time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	if err := outside.Set(ctx, "4f1c", Session{User: "ann"}); err != nil {
		log.Fatal(err)
	}
	s, err := inside.Get(ctx, "4f1c")
	fmt.Println(s.User, err)
	// Output: ann <nil>
}

func dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return machine.DialContext(ctx, addr)
}

// A side effect: whoever leads a key brings about what its value asks for, and notes that.
func ExampleTable_Reconcile() {
	type Mail struct{ To, Text string }
	ck, stop := node()
	defer stop()
	mails := replica.New[Mail](ck, "mails", replica.Options{})
	sent := make(chan string, 1)
	mails.Reconcile(func(ctx context.Context, id string, m Mail) (time.Duration, error) {
		sent <- m.Text + " to " + m.To // with the ID, by which the mail server knows it again
		return 0, mails.Set(ctx, id, Mail{})
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := mails.Set(context.Background(), "4f1c", Mail{"ann", "hello"}); err != nil {
		log.Fatal(err)
	}
	fmt.Println(<-sent)
	// Output: hello to ann
}

// Is a session absent because it has ended, or because its partition was lost?
func ExampleTable_Losses() {
	_ = func(ctx context.Context, sessions *replica.Table[string], id string, atLogin uint64) (lost bool, err error) {
		now, err := sessions.Losses(ctx, id)
		return now > atLogin, err
	}
}
