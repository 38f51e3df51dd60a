package backup

// This file fetches the pages of an export.
//
// Each page has the cursor of the next one, so a node can only read one at a time. But a response has that cursor
// before its data. The node therefore reads the next page while this one arrives, and while it is written.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// exportTimeout limits one attempt to get a page.
	exportTimeout = 15 * time.Second
	// pageStartBytes covers the members of a page before its data, unless the cursor has a very long key.
	pageStartBytes = 4 << 10
)

// exportPage is the response of POST /backup/export.
type exportPage struct {
	Chunk
	Next          string `json:"next"` // empty in the last page
	Version       uint64 `json:"version"`
	Revision      uint64 `json:"revision"`
	OmitsOwnStore bool   `json:"omits_own_store"`
}

// export returns the page at a cursor.
func (x *exporter) export(ctx context.Context, cursor string) (exportPage, error) {
	return x.await(x.startFetch(ctx, cursor, new(bytes.Buffer)))
}

// exportTables calls add for a page and all that follow it. It returns the last chunk.
func (x *exporter) exportTables(ctx context.Context, page exportPage, add func(Chunk) error) (last Chunk, err error) {
	var next *pageFetch
	defer func() { next.stop() }()
	body, spare := new(bytes.Buffer), new(bytes.Buffer)
	for {
		if len(page.Data) > 0 { // A node without tables returns one empty page.
			if err := add(page.Chunk); err != nil {
				return last, err
			}
		}
		if page.Next == "" {
			return page.Chunk, nil
		}
		if next == nil || next.cursor != page.Next { // A second attempt may have another cursor than the first.
			next.stop()
			next = x.startFetch(ctx, page.Next, body)
		}
		current := next
		next, body, spare = nil, spare, body
		if cursor := <-current.announced; cursor != "" {
			next = x.startFetch(ctx, cursor, body)
		}
		if page, err = x.await(current); err != nil {
			return last, err
		}
	}
}

// pageFetch gets one page in the background.
type pageFetch struct {
	cursor string
	// announced receives the probable Next of the page. It is closed at the end.
	announced chan string
	cancel    context.CancelFunc
	running   sync.WaitGroup

	// These fields belong to the goroutine until it ends. The page points into body.
	client adminclient.Batch
	body   *bytes.Buffer
	page   exportPage
	err    error
}

// startFetch asks for the page at a cursor. The caller must call await or stop.
func (x *exporter) startFetch(ctx context.Context, cursor string, body *bytes.Buffer) *pageFetch {
	ctx, cancel := context.WithCancel(ctx)
	f := &pageFetch{cursor: cursor, announced: make(chan string, 1), cancel: cancel, client: *x.client, body: body}
	f.running.Go(func() {
		defer close(f.announced)
		defer cancel()
		f.err = f.client.Retry(ctx, f.attempt)
		// A node waits for a partition for longer than the command waits for the node, so no response gives that cause.
		if _, isUnreachable := errors.AsType[*adminclient.UnreachableError](f.err); isUnreachable && ctx.Err() == nil {
			f.err = fmt.Errorf("no node has completed the export: "+
				`check "clusterkit status" for an offline partition or a lost quorum; the last attempt: %w`, f.err)
		}
	})
	return f
}

// await returns the result of a fetch. Later requests go to the node that has responded.
func (x *exporter) await(f *pageFetch) (exportPage, error) {
	f.running.Wait()
	*x.client = f.client
	return f.page, f.err
}

// stop ends a fetch, unless it is nil.
func (f *pageFetch) stop() {
	if f != nil {
		f.cancel()
		f.running.Wait()
	}
}

func (f *pageFetch) attempt(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, max(exportTimeout, f.client.HeaderTimeout))
	defer cancel()
	request, _ := json.Marshal(map[string]string{"from": f.cursor}) // A string always has a JSON form.
	u := f.client.Addr.Base.JoinPath("backup/export")
	resp, err := f.client.Send(ctx, http.MethodPost, u, bytes.NewReader(request),
		http.Header{"Content-Type": {"application/json"}})
	if err != nil {
		return err
	}
	err = f.readBody(resp.Body)
	_ = resp.Body.Close() // It was only read.
	if err != nil {
		return fmt.Errorf("read response from %s: %w", u.Host, err)
	}
	// The data goes into the file unread. It is the only object in a page, so no other member can follow it here.
	envelope, data, ok := tablebackup.CutData(f.body.Bytes())
	f.page = exportPage{}
	if ok && resp.ContentLength == int64(f.body.Len()) && json.Unmarshal(envelope, &f.page) == nil {
		f.page.Data = data
		return nil
	}
	resp.Body = io.NopCloser(f.body)
	return adminclient.DecodeResponse(resp, &f.page)
}

// readBody fills f.body, and announces the next cursor on the way.
func (f *pageFetch) readBody(body io.Reader) error {
	f.body.Reset()
	if _, err := f.body.ReadFrom(io.LimitReader(body, pageStartBytes)); err != nil {
		return err
	}
	var start exportPage
	members, _, _ := bytes.Cut(f.body.Bytes(), []byte(`,"data":`))
	if json.Unmarshal(fmt.Appendf(nil, "%s}", members), &start) == nil && len(f.announced) == 0 {
		f.announced <- start.Next
	}
	_, err := f.body.ReadFrom(io.LimitReader(body, adminclient.MaxResponseBytes))
	return err
}
