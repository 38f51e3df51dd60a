// Command files is a replicated file store. It keeps each file as chunks in a table, so any node can stream a large
// file while it holds one chunk at a time.
//
// It shows how Transact and Reconcile change data that is too large for one transaction. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./files &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./files &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 JOIN_ADDR=127.0.0.1:8080 ./files &
//	curl -T video.mp4 localhost:9080/files/video
//	curl -r 0-999 -o start.mp4 localhost:9081/files/video # the first 1,000 bytes
//	curl -X DELETE localhost:9082/files/video
//
// # How it works
//
// Each upload writes a new version of the file under a random ID. That version counts as garbage from the start, until
// a last transaction publishes it, and makes the previous version garbage instead. So readers never see a partial
// upload, and a client or node that dies leaves only chunks that the collector knows about. Of two concurrent uploads,
// the one that finishes last wins.
//
// A timer tells the collector when to look, but cannot prove that an uploader is dead: it may only be paused. Therefore
// an upload needs a permit, which each of its transactions reads. The collector revokes the permit before it deletes
// a chunk. An uploader that wakes up afterwards can neither add chunks nor publish them, whatever the clocks say.
//
// # Costs
//
// We uploaded and downloaded 200 MB of random bytes with three processes and the default options. Each node:
//
//   - stored 200 MB, in addition to the 131 MB that it takes when it is empty;
//   - wrote 740 to 790 MB to its disk, because a chunk goes through the log, a flush and compactions;
//   - grew from 40 MB of resident memory to a peak of 270 to 390 MB. A file of 800 MB stayed in that range.
//
// All chunks of a file are in one partition, and are written one at a time. More nodes therefore hold more files, but
// not larger or faster ones. A replaced or deleted file keeps its space for ten minutes, and a download that needs
// longer than that fails with a read error. A delete writes a record, so a full disk may refuse it.
//
// A transfer survives the restart of any other node. If its own node stops, it has Options.ShutdownTimeout to finish,
// which is 25 s by default. After that, the client must repeat an upload, or resume a download with a range.
package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	chunkBytes   = 256 << 10        // stored files depend on it, so it must not change
	chunkTimeout = time.Minute      // how long the collector waits for the next chunk of an upload
	keepReplaced = 10 * time.Minute // how long downloads can continue after an overwrite or a delete
)

var (
	errIncomplete = errors.New("the body is incomplete: upload the file again")
	errRevoked    = errors.New("the upload has stalled for too long: upload the file again")
)

// version is the content of one upload. Its chunks never change.
type version struct {
	Tag  string // the escaped file name; as the hash tag of all keys, it lets a transaction use them together
	ID   string
	Size int64
}

func tagOf(r *http.Request) string { return url.PathEscape(r.PathValue("name")) }
func fileKey(tag string) string    { return "{" + tag + "}" }

func (v version) key() string                 { return fileKey(v.Tag) + v.ID + "/" }
func (v version) chunkKey(start int64) string { return fmt.Sprintf("%s%016x", v.key(), start) }

// deletion asks the collector to delete a version.
type deletion struct {
	Tag string
	Due time.Time
}

// store has the tables. Invariant: a version that has chunks is either in files or in garbage, and never in both.
type store struct {
	ck      *clusterkit.ClusterKit
	files   *replica.Table[version]  // by fileKey
	garbage *replica.Table[deletion] // by version.key
	permits *replica.Table[bool]     // by version.key; a deleted permit never returns
	chunks  *replica.Table[[]byte]   // by version.chunkKey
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
	server := &http.Server{Addr: addr, Handler: newStore(ck).routes(), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newStore declares the tables and the collector. Call it before the node starts.
func newStore(ck *clusterkit.ClusterKit) *store {
	s := &store{
		ck:      ck,
		files:   replica.New[version](ck, "files", replica.Options{}),
		garbage: replica.New[deletion](ck, "garbage", replica.Options{}),
		permits: replica.New[bool](ck, "permits", replica.Options{}),
		chunks:  replica.New[[]byte](ck, "chunks", replica.Options{}),
	}
	s.garbage.Reconcile(s.collect)
	return s
}

func (s *store) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /files/{name}", s.download)
	mux.HandleFunc("PUT /files/{name}", func(w http.ResponseWriter, r *http.Request) {
		respond(w, s.upload(r.Context(), tagOf(r), r.Body))
	})
	mux.HandleFunc("DELETE /files/{name}", func(w http.ResponseWriter, r *http.Request) {
		respond(w, replica.Transact(r.Context(), s.ck, tagOf(r), func(txn *replica.Txn) error {
			return s.unpublish(txn, tagOf(r))
		}))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Ignoring one of these headers would destroy data that the client wants to keep.
		for _, header := range []string{"Content-Range", "If-Match", "If-None-Match"} {
			if r.Header.Get(header) != "" && r.Method != http.MethodGet && r.Method != http.MethodHead {
				http.Error(w, "writes are whole and unconditional: remove "+header, http.StatusBadRequest)
				return
			}
		}
		mux.ServeHTTP(w, r)
	})
}

// upload stores body as a new version, and publishes it. It must not delete its chunks after an error, because a
// transaction that fails with ErrUnknown may still publish them.
func (s *store) upload(ctx context.Context, tag string, body io.Reader) error {
	v := version{Tag: tag, ID: rand.Text()}
	err := replica.Transact(ctx, s.ck, tag, func(txn *replica.Txn) error {
		return errors.Join(s.permits.In(txn).Set(v.key(), true), s.deleteAfter(txn, v, chunkTimeout))
	})
	if err != nil {
		return err
	}
	var chunk bytes.Buffer
	for {
		// io.ReadFull would report the same error for a short last chunk and for a client that has died.
		chunk.Reset()
		if _, err := chunk.ReadFrom(io.LimitReader(body, chunkBytes)); err != nil {
			return errors.Join(errIncomplete, err)
		}
		if chunk.Len() == 0 {
			return s.withPermit(ctx, v, func(txn *replica.Txn) error { return s.publish(txn, v) })
		}
		err := s.withPermit(ctx, v, func(txn *replica.Txn) error {
			err := s.chunks.In(txn).Set(v.chunkKey(v.Size), chunk.Bytes())
			return errors.Join(err, s.deleteAfter(txn, v, chunkTimeout))
		})
		if err != nil {
			return err
		}
		v.Size += int64(chunk.Len())
	}
}

// withPermit runs a transaction that commits only while the upload of v has its permit.
func (s *store) withPermit(ctx context.Context, v version, write func(*replica.Txn) error) error {
	return replica.Transact(ctx, s.ck, v.Tag, func(txn *replica.Txn) error {
		if _, err := s.permits.In(txn).Get(v.key()); errors.Is(err, replica.ErrNotFound) {
			return errRevoked
		} else if err != nil {
			return err
		}
		return write(txn)
	})
}

// publish ends the upload of v, and makes it the current version of its file.
func (s *store) publish(txn *replica.Txn, v version) error {
	return errors.Join(
		s.unpublish(txn, v.Tag),
		s.files.In(txn).Set(fileKey(v.Tag), v),
		s.garbage.In(txn).Delete(v.key()),
		s.permits.In(txn).Delete(v.key()),
	)
}

// unpublish turns the current version of a file into garbage, if there is one.
func (s *store) unpublish(txn *replica.Txn, tag string) error {
	current, err := s.files.In(txn).Get(fileKey(tag))
	if errors.Is(err, replica.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	return errors.Join(s.files.In(txn).Delete(fileKey(tag)), s.deleteAfter(txn, current, keepReplaced))
}

func (s *store) deleteAfter(txn *replica.Txn, v version, delay time.Duration) error {
	return s.garbage.In(txn).Set(v.key(), deletion{Tag: v.Tag, Due: time.Now().Add(delay)})
}

// collect deletes a version when it is due. It deletes the entry in garbage last, so that it runs again after a crash.
func (s *store) collect(ctx context.Context, key string, d deletion) (again time.Duration, err error) {
	if wait := time.Until(d.Due); wait > 0 {
		return wait, nil
	}
	// The upload may have continued or finished since Reconcile read d, so the transaction reads it again.
	err = replica.Transact(ctx, s.ck, d.Tag, func(txn *replica.Txn) error {
		current, err := s.garbage.In(txn).Get(key)
		if again = time.Until(current.Due); err != nil || again > 0 {
			return err
		}
		return s.permits.In(txn).Delete(key)
	})
	if errors.Is(err, replica.ErrNotFound) {
		return 0, nil
	} else if err != nil || again > 0 {
		return again, err
	}
	// That commit is the proof: the version is not published, and without a permit it never will be.
	if _, err := s.chunks.DeletePrefix(ctx, key); err != nil {
		return 0, err
	}
	return 0, s.garbage.Delete(ctx, key)
}

// download serves the version that is current when the request arrives. Its ID is the ETag, so a client that resumes
// with If-Range gets either the rest of the same version or all of a newer one.
func (s *store) download(w http.ResponseWriter, r *http.Request) {
	v, err := s.files.Get(r.Context(), fileKey(tagOf(r)))
	if err != nil {
		respond(w, err)
		return
	}
	if strings.Contains(r.Header.Get("Range"), ",") {
		r.Header.Del("Range") // Each of many tiny ranges could cost a chunk. HTTP allows sending the whole file.
	}
	w.Header().Set("ETag", strconv.Quote(v.ID))
	w.Header().Set("Content-Type", "application/octet-stream")
	content := &chunkReader{fetch: func(start int64) ([]byte, error) {
		return s.chunks.Get(r.Context(), v.chunkKey(start))
	}}
	http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(content, 0, v.Size))
	if content.err != nil {
		slog.Warn("download aborted", "version", v.key(), "error", content.err)
		panic(http.ErrAbortHandler) // It is too late for a status. This gives the client a read error.
	}
}

// chunkReader reads a version, and keeps the latest chunk. It is not safe for concurrent use.
type chunkReader struct {
	fetch func(start int64) ([]byte, error)
	chunk []byte
	start int64 // the offset of chunk in the file
	err   error // the error of fetch, which ServeContent does not report
}

// ReadAt fills p. The caller must not read beyond the end of the file.
func (c *chunkReader) ReadAt(p []byte, offset int64) (n int, err error) {
	for start := offset - offset%chunkBytes; start < offset+int64(len(p)); start += chunkBytes {
		if c.chunk == nil || c.start != start {
			if c.chunk, c.err = c.fetch(start); c.err != nil {
				return n, c.err
			}
			c.start = start
		}
		n += copy(p[n:], c.chunk[max(offset-start, 0):])
	}
	return n, nil
}

func respond(w http.ResponseWriter, err error) {
	switch {
	case err == nil:
		w.WriteHeader(http.StatusNoContent)
	case errors.Is(err, replica.ErrUnknown): // The file is whole, but may be the old or the new one.
		http.Error(w, err.Error(), http.StatusGatewayTimeout)
	case errors.Is(err, replica.ErrNotFound):
		http.Error(w, "the file does not exist", http.StatusNotFound)
	case errors.Is(err, replica.ErrTooLarge):
		http.Error(w, "the name is too long: use a shorter one", http.StatusRequestURITooLong)
	case errors.Is(err, errIncomplete):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, errRevoked):
		http.Error(w, err.Error(), http.StatusRequestTimeout)
	default:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
