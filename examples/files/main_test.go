package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// The name "}a" would have an empty hash tag if the store did not escape it.
const tag, path = "%7Da", "/files/%7Da"

var older, newer = content(1), content(2)

// content returns two and a half chunks of random bytes.
func content(seed byte) string {
	data, _ := io.ReadAll(io.LimitReader(rand.NewChaCha8([32]byte{seed}), 5*chunkBytes/2))
	return string(data)
}

// event is an empty part of a body. It runs when the upload reaches it.
type event func()

func (e event) Read([]byte) (int, error) { e(); return 0, io.EOF }

// newerWith returns a body with the content newer, in which e runs after the first chunk.
func newerWith(e event) io.Reader {
	return io.MultiReader(strings.NewReader(newer[:chunkBytes]), e, strings.NewReader(newer[chunkBytes:]))
}

// hookedResponse passes the body to a function, instead of recording it.
type hookedResponse struct {
	http.ResponseWriter
	write func([]byte)
}

func (h hookedResponse) Write(p []byte) (int, error) { h.write(p); return len(p), nil }

// fixture is a cluster with one file. Its requests go to a node that is not the file's primary.
type fixture struct {
	*store
	t       *testing.T
	cluster *clustertest.Cluster[*store]
	primary int
}

// withFile runs a subtest in virtual time, in which the file starts with the content older.
func withFile(t *testing.T, name string, test func(*testing.T, fixture)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			f := fixture{t: t, cluster: clustertest.NewCluster(t, 3, newStore)}
			for i := range 3 {
				if p, err := f.cluster.Node(i).GetPartition(tag); err == nil && f.cluster.Node(i).IsPrimary(p) {
					f.primary, f.store = i, f.cluster.App((i+1)%3)
				}
			}
			f.send("PUT", strings.NewReader(older), 204)
			test(t, f)
		})
	})
}

func (f fixture) send(method string, body io.Reader, status int, headers ...string) *httptest.ResponseRecorder {
	f.t.Helper()
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, body)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Set(name, value)
	}
	if f.routes().ServeHTTP(w, r); w.Code != status {
		f.t.Fatalf("%s %v: got %d %.200q, want %d", method, headers, w.Code, w.Body, status)
	}
	return w
}

func (f fixture) expect(want string, status int, headers ...string) {
	f.t.Helper()
	if got := f.send("GET", nil, status, headers...).Body.String(); got != want {
		f.t.Fatalf("GET %v: got %d bytes %.8q, want %d bytes %.8q", headers, len(got), got, len(want), want)
	}
}

// expectOnly lets all garbage become due. The tables must then hold the content want, and nothing else.
func (f fixture) expectOnly(want string) {
	f.t.Helper()
	time.Sleep(keepReplaced + time.Second)
	f.expect(want, 200)
	got := [3]int{count(f.t, f.chunks), count(f.t, f.garbage), count(f.t, f.permits)}
	if wanted := [3]int{(len(want) + chunkBytes - 1) / chunkBytes}; got != wanted {
		f.t.Fatalf("chunks, garbage and permits have %v keys, want %v", got, wanted)
	}
}

func count[V any](t *testing.T, table *replica.Table[V]) (keys int) {
	for _, err := range table.Keys(t.Context(), "") {
		if keys++; err != nil {
			t.Fatal(err)
		}
	}
	return keys
}

func TestUpload_IsWholeOrAbsent(t *testing.T) {
	withFile(t, "client dies or stalls", func(_ *testing.T, f fixture) {
		f.send("PUT", io.MultiReader(strings.NewReader(newer), iotest.ErrReader(io.ErrUnexpectedEOF)), 400)
		stall := event(func() { time.Sleep(chunkTimeout + time.Second) })
		f.send("PUT", newerWith(stall), 408)
		f.send("PUT", io.MultiReader(strings.NewReader(newer[:chunkBytes]), stall), 408) // only publish is left
		f.expectOnly(older)
	})
	withFile(t, "node dies under two uploads", func(t *testing.T, f fixture) {
		f.send("PUT", newerWith(func() {
			body := io.MultiReader(strings.NewReader(older), event(func() { f.cluster.Kill(f.primary) }))
			if f.cluster.App(f.primary).upload(t.Context(), tag, body) == nil {
				t.Error("the upload through the dead node succeeded")
			}
		}), 204)
		f.expectOnly(newer)
	})
	withFile(t, "slow upload is overtaken", func(_ *testing.T, f fixture) {
		pause := event(func() { time.Sleep(chunkTimeout - time.Second) })
		f.send("PUT", io.MultiReader(pause, newerWith(func() {
			pause()
			f.expect(older, 200)
			f.send("PUT", strings.NewReader("quick"), 204)
			f.expect("quick", 200)
		})), 204)
		f.expectOnly(newer)
	})
	withFile(t, "collector has an outdated entry", func(t *testing.T, f fixture) {
		collectAll := func() {
			for key, err := range f.chunks.Keys(t.Context(), "") {
				versionKey, _, _ := strings.Cut(key, "/")
				_, failure := f.collect(t.Context(), versionKey+"/", deletion{Tag: tag})
				if err != nil || failure != nil {
					t.Fatal(err, failure)
				}
			}
		}
		f.send("PUT", newerWith(collectAll), 204)
		collectAll()
		f.expect(newer, 200)
	})
	withFile(t, "outcome is unknown", func(t *testing.T, f fixture) {
		f.cluster.Delay(f.primary, 2*time.Millisecond)
		for i := range 100 { // Each upload gets further, until one commits without learning that.
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Duration(i)*time.Millisecond, cancel)
			err := f.upload(ctx, tag, strings.NewReader("new"))
			if f.send("GET", nil, 200).Body.String() != older {
				if !errors.Is(err, replica.ErrUnknown) {
					t.Fatalf("the first upload that took effect returned %v, want ErrUnknown", err)
				}
				break
			}
		}
		f.expectOnly("new")
	})
}

func TestDownload_ServesOneVersion(t *testing.T) {
	withFile(t, "sizes, ranges and conditions", func(t *testing.T, f fixture) {
		etag := f.send("HEAD", nil, 200).Header().Get("ETag")
		f.expect("", 304, "If-None-Match: "+etag)
		f.expect(older[7:], 206, "Range: bytes=7-", "If-Range: "+etag)
		f.expect(older[len(older)-3:], 206, "Range: bytes=-3")
		f.expect(older, 200, "Range: bytes=0-1,5-6")
		f.send("GET", nil, 416, fmt.Sprintf("Range: bytes=%d-", len(older)))
		f.send("PUT", nil, 400, "Content-Range: bytes 7-8/9")
		f.send("DELETE", nil, 400, "If-Match: "+etag)
		nodetest.Expect(t, f.routes(), "PUT "+path+strings.Repeat("a", replica.MaxKeyBytes), 414)
		for _, size := range []int{0, 1, chunkBytes - 1, chunkBytes, chunkBytes + 1} {
			f.send("PUT", strings.NewReader(newer[:size]), 204)
			f.expect(newer[:size], 200, "Range: bytes=7-", "If-Range: "+etag)
		}
		f.send("DELETE", nil, 204)
		f.send("GET", nil, 404)
	})
	for _, method := range []string{"PUT", "DELETE"} {
		withFile(t, method+" during a download", func(t *testing.T, f fixture) {
			var got []byte
			defer func() {
				err, _ := recover().(error)
				if !errors.Is(err, http.ErrAbortHandler) || string(got) != older[:2*chunkBytes] {
					t.Errorf("got %d bytes and %v, want two old chunks and an abort", len(got), err)
				}
			}()
			f.routes().ServeHTTP(hookedResponse{httptest.NewRecorder(), func(p []byte) {
				switch got = append(got, p...); len(got) {
				case chunkBytes:
					f.send(method, strings.NewReader(newer), 204)
					time.Sleep(keepReplaced - time.Second)
				case 2 * chunkBytes:
					time.Sleep(2 * time.Second)
				}
			}}, httptest.NewRequest("GET", path, nil))
		})
	}
}

func TestFiles_StreamInBoundedMemory(t *testing.T) {
	size, limit := int64(200e6), int64(64<<20)
	if testing.Short() {
		size = 5e6 // This checks only the content.
	}
	cluster := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) *store {
		if err := replica.Configure(ck, replica.NodeOptions{CacheBytes: 4 << 20, RetainBytes: 4 << 20}); err != nil {
			t.Fatal(err)
		}
		return newStore(ck)
	})
	runtime.MemProfileRate = chunkBytes / 16 // The profile then has every chunk.
	before, growth := liveHeap(), int64(0)
	meter := func(checksum *uint32) hookedResponse {
		var unsampled int64
		return hookedResponse{httptest.NewRecorder(), func(p []byte) {
			*checksum = crc32.Update(*checksum, crc32.IEEETable, p)
			if unsampled += int64(len(p)); unsampled > size/10 {
				unsampled, growth = 0, max(growth, liveHeap()-before)
			}
		}}
	}
	var sent, received uint32
	body := io.TeeReader(io.LimitReader(rand.NewChaCha8([32]byte{}), size), meter(&sent))
	fixture{t: t, store: cluster.App(0)}.send("PUT", body, 204)
	cluster.App(1).routes().ServeHTTP(meter(&received), httptest.NewRequest("GET", path, nil))
	t.Logf("the live heap of three nodes grew by %d MiB", growth>>20)
	if received != sent || growth > limit {
		t.Errorf("got checksum %x, want %x with a growth of at most %d MiB", received, sent, limit>>20)
	}
}

// liveHeap returns the bytes in use, except for pebble's. Its write buffers depend on the speed of the disk.
func liveHeap() (total int64) {
	runtime.GC()
	n, _ := runtime.MemProfile(nil, false)
	records := make([]runtime.MemProfileRecord, 2*n+1000)
	n, _ = runtime.MemProfile(records, false)
	inPebble := func(pc uintptr) bool { return strings.Contains(runtime.FuncForPC(pc).Name(), "/pebble/") }
	for _, record := range records[:n] {
		if !slices.ContainsFunc(record.Stack(), inPebble) {
			total += record.InUseBytes()
		}
	}
	return total
}
