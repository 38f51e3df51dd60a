package store

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// saveFormat writes the rows of a partition.
type saveFormat func(to io.Writer, partition int, rows map[string]string) error

// formatted is a backend that has only Save.
type formatted struct {
	Backend
	format saveFormat
	rows   map[int]map[string]string
}

func (f formatted) Save(_ context.Context, partition int, to io.Writer) error {
	return f.format(to, partition, f.rows[partition])
}

func writeLines(to io.Writer, _ int, rows map[string]string) error {
	for key, value := range rows {
		if _, err := fmt.Fprintf(to, "%s=%s\n", key, value); err != nil {
			return err
		}
	}
	return nil
}

// withHeader returns a format that begins with a header.
func withHeader(header func(partition int) []byte) saveFormat {
	return func(to io.Writer, partition int, rows map[string]string) error {
		_, err := to.Write(header(partition))
		return errors.Join(err, writeLines(to, partition, rows))
	}
}

type snapshot struct {
	Partition int
	Time      time.Time
	Rows      map[string]string
}

var saveFormats = map[string]saveFormat{
	"lines":    writeLines,
	"constant": withHeader(func(int) []byte { return []byte("version 1\n") }),
	"long":     withHeader(func(p int) []byte { return fmt.Append(nil, strings.Repeat("column,", 200), p) }),
	"binary":   withHeader(func(p int) []byte { return binary.AppendUvarint([]byte("v1"), uint64(p)) }),
	"nonce":    withHeader(func(int) []byte { return []byte(rand.Text()) }),
	"json": func(to io.Writer, partition int, rows map[string]string) error {
		return json.NewEncoder(to).Encode(snapshot{partition, time.Now(), rows})
	},
	"gob": func(to io.Writer, partition int, rows map[string]string) error {
		return gob.NewEncoder(to).Encode(snapshot{partition, time.Now(), rows})
	},
	"gzip": func(to io.Writer, partition int, rows map[string]string) error {
		w := gzip.NewWriter(to)
		return errors.Join(json.NewEncoder(w).Encode(rows), w.Close())
	},
	"totals": func(to io.Writer, partition int, rows map[string]string) error {
		_, err := fmt.Fprintf(to, `{"partition":%d,"total":%d}`, partition, len(rows))
		return err
	},
	"binary page": func(to io.Writer, partition int, rows map[string]string) error {
		page := bytes.NewBuffer(binary.BigEndian.AppendUint32([]byte("page"), uint32(partition)))
		err := writeLines(page, partition, rows)
		_, writeErr := to.Write(append(page.Bytes(), make([]byte, 4096-page.Len())...))
		return errors.Join(err, writeErr)
	},
	"pages": func(to io.Writer, partition int, rows map[string]string) error {
		var page strings.Builder
		err := writeLines(&page, partition, rows)
		w := tar.NewWriter(to)
		err = errors.Join(err, w.WriteHeader(&tar.Header{Name: fmt.Sprint("rows-", partition), Size: 4096}))
		_, writeErr := fmt.Fprintf(w, "%-4096s", page.String())
		return errors.Join(err, writeErr, w.Close())
	},
}

func TestIsEmpty_FindsOneRowBehindAnyHeader(t *testing.T) {
	for name, format := range saveFormats {
		counts := []int{1, 2, 16}
		if name == "binary" || name == "gob" { // Their headers grow with the index.
			counts = append(counts, 300)
		}
		for _, partitions := range counts {
			t.Run(fmt.Sprint(name, "/", partitions), func(t *testing.T) {
				want := func(wantEmpty bool, rows map[int]map[string]string) {
					t.Helper()
					got, err := isEmpty(t.Context(), formatted{format: format, rows: rows}, partitions)
					if got != wantEmpty || err != nil {
						t.Errorf("with the rows %v: got %v, %v; want %v", rows, got, err, wantEmpty)
					}
				}
				want(true, nil)
				want(false, map[int]map[string]string{0: {"7": "1"}})
				want(false, map[int]map[string]string{partitions - 1: {"7": "1"}})
				everywhere := make(map[int]map[string]string)
				for index := range partitions {
					everywhere[index] = map[string]string{fmt.Sprint(1000 + index): "1"}
				}
				want(false, everywhere)
			})
		}
	}
}

// checking is a backend that has only IsEmpty.
type checking struct {
	Backend
	isEmpty bool
	err     error
}

func (c checking) IsEmpty(context.Context) (bool, error) { return c.isEmpty, c.err }

func TestIsEmpty_WithUnusualBackends(t *testing.T) {
	errDown := errors.New("the database is down")
	sixteen := func(format saveFormat) saveFormat {
		return func(to io.Writer, partition int, rows map[string]string) error {
			_ = make([]int, 16)[partition]
			return format(to, partition, rows)
		}
	}
	endless := func(to io.Writer, _ int, _ map[string]string) error {
		_, err := io.Copy(to, rand.Reader)
		return err
	}
	failing := func(io.Writer, int, map[string]string) error { return errDown }
	for name, test := range map[string]struct {
		backend Backend
		want    bool
		wantErr error
	}{
		"it says yes":                     {checking{isEmpty: true}, true, nil},
		"it says no":                      {checking{}, false, nil},
		"it cannot say":                   {checking{isEmpty: true, err: errDown}, false, errDown},
		"Save fails":                      {formatted{format: failing}, false, errDown},
		"it is large":                     {formatted{format: endless}, false, nil},
		"an array with a constant header": {formatted{format: sixteen(saveFormats["constant"])}, true, nil},
		"an array with the index":         {formatted{format: sixteen(saveFormats["totals"])}, true, nil},
		"an array with a total": {
			formatted{format: sixteen(saveFormats["totals"]), rows: map[int]map[string]string{5: {"a": "b"}}},
			false, nil,
		},
		"an array with a varying header": {formatted{format: sixteen(saveFormats["nonce"])}, false, nil},
	} {
		if got, err := isEmpty(t.Context(), test.backend, 16); got != test.want || !errors.Is(err, test.wantErr) {
			t.Errorf("%s: got %v, %v; want %v, %v", name, got, err, test.want, test.wantErr)
		}
	}
}
