package replica_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica"
)

// notebook is a replica.Splitter: the notes of one partition, by their keys. A command is a key,
// a space, and the text.
type notebook map[string]string

func (n notebook) Apply(b *replica.Batch) error {
	for _, c := range b.Commands {
		key, text, _ := strings.Cut(string(c.Body), " ")
		n[key] = text
	}
	return nil
}

func (n notebook) Read(key []byte) ([]byte, error) { return []byte(n[string(key)]), nil }

func (n notebook) Snapshot() func(io.Writer) error {
	now := maps.Clone(n)
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(now) }
}

func (n notebook) Restore(from io.Reader, install func(swap func() error) error) error {
	var fresh notebook
	if err := json.NewDecoder(from).Decode(&fresh); err != nil {
		return err
	}
	return install(func() error { clear(n); maps.Copy(n, fresh); return nil })
}

func (n notebook) Clone(into replica.Machine) error { maps.Copy(into.(notebook), n); return nil }

func (n notebook) Keep(mine func(key string) bool) error {
	maps.DeleteFunc(n, func(key, _ string) bool { return !mine(key) })
	return nil
}

// A log whose partitions can become two.
func ExampleSplitter() {
	ck, stop := node()
	defer stop()
	notes := replica.NewLog(ck, "notes", func(int) (replica.Machine, error) { return notebook{}, nil },
		replica.LogOptions{Splits: true})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if _, err := notes.Do(ctx, "milk", []byte("milk two bottles")); err != nil {
		log.Fatal(err)
	}
	before := len(ck.Snapshot().Partitions)
	err := ck.Admin().SplitPartitions(ctx, 2*before)
	text, _ := notes.Read(ctx, "milk", []byte("milk"))
	fmt.Println(len(ck.Snapshot().Partitions)/before, string(text), err)
	// Output: 2 two bottles <nil>
}
