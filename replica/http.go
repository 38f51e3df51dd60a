package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/host"
)

// httpWithin bounds a request: those of net/http have no deadline.
const httpWithin = 10 * time.Second

var (
	errAbsent  = errors.New("there is no such key")
	errChanged = errors.New("the value is another one by now: read it again")
)

// ServeHTTP is the table for other languages, on any node, with values in JSON: GET, PUT and
// DELETE of a key, which is the path.
//
//	mux.Handle("/sessions/", http.StripPrefix("/sessions/", sessions))
//
// An answer to GET has an ETag. PUT and DELETE with it as If-Match are carried out if the value is
// still the same, and PUT with If-None-Match: * if there is none; otherwise the answer is 412. So
// others update a value: they read it, and begin anew after 412. Such a PUT keeps fields that this
// program does not know, as Update does; any other is a Set. With Idempotency-Key, and the
// Date at which it was asked for first, a change is carried out once (see ID).
//
// 503 says that nothing was done, 504 that this is unknown, after ten seconds at most. Whoever reaches
// the handler may read and change everything: protect it as the rest of your server.
func (t *Table[S]) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), httpWithin)
	defer cancel()
	r = r.WithContext(ctx)
	var err error
	switch key := keyOf(r.URL); {
	case key == "":
		err = errAbsent
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		err = t.serveGet(w, r, key)
	case r.Method == http.MethodPut || r.Method == http.MethodDelete:
		err = t.servePut(w, r, key)
	default:
		w.Header().Set("Allow", "GET, HEAD, PUT, DELETE")
		w.WriteHeader(http.StatusMethodNotAllowed)
	}
	if _, busy := errors.AsType[BusyError](err); busy {
		w.Header().Set("Retry-After", "1") // the least that HTTP can say
	}
	if err != nil {
		http.Error(w, err.Error(), statusOf(err))
	}
}

func statusOf(err error) int {
	for as, status := range map[error]int{
		errAbsent: http.StatusNotFound, errChanged: http.StatusPreconditionFailed, ErrReused: http.StatusConflict,
		ErrTooLate:     http.StatusConflict,
		ErrUnavailable: http.StatusServiceUnavailable, ErrUnknown: http.StatusGatewayTimeout,
		ErrTooLarge: http.StatusRequestEntityTooLarge,
	} {
		if errors.Is(err, as) {
			return status
		}
	}
	return http.StatusBadRequest
}

func (t *Table[S]) serveGet(w http.ResponseWriter, r *http.Request, key string) error {
	s, was, err := t.whole(r.Context(), key)
	if err != nil {
		return err
	}
	if was.absent {
		return errAbsent
	}
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("ETag", etag(was.seq))
	w.Header().Set("Cache-Control", "no-cache")
	_, _ = w.Write(b) // who has gone needs no answer
	return nil
}

func (t *Table[S]) servePut(w http.ResponseWriter, r *http.Request, key string) error {
	var s S // which removes the key
	if r.Method == http.MethodPut {
		if err := readJSON(http.MaxBytesReader(w, r.Body, 4*host.MaxChange), &s); err != nil {
			return err
		}
	}
	match := strings.Join(r.Header.Values("If-Match"), ",")
	none := strings.Join(r.Header.Values("If-None-Match"), ",")
	var once []Option
	if id := r.Header.Get("Idempotency-Key"); id != "" {
		first, err := http.ParseTime(r.Header.Get("Date"))
		if err != nil {
			return fmt.Errorf("send the Date of the first try with Idempotency-Key: %w", err)
		}
		body, err := json.Marshal(s) // with the elements of Maps
		if err != nil {
			return err
		}
		once = append(once, ID(id, first, body, match, none))
	}
	var err error
	if match == "" && none == "" {
		err = t.Set(r.Context(), key, s, once...)
	} else {
		_, err = t.Update(r.Context(), key, func(old *S, tx *Tx) error {
			if match != "" && !matches(match, tx) || matches(none, tx) {
				return errChanged
			}
			*old, tx.whole = s, r.Method == http.MethodDelete
			return nil
		}, once...)
	}
	if err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// readJSON reads a body that is one value, and nothing else.
func readJSON(body io.Reader, into any) error {
	d := json.NewDecoder(body)
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if err == nil {
		if _, err = d.Token(); errors.Is(err, io.EOF) {
			return nil
		}
		err = cmp.Or(err, errors.New("more follows it"))
	}
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return tooLarge(err)
	}
	return fmt.Errorf("the body is no value of the table: %w", err)
}

// matches reports whether there is a value, and a list of entity tags names it (RFC 9110, section 13.1).
func matches(tags string, tx *Tx) bool {
	return !tx.was.absent && slices.ContainsFunc(strings.Split(tags, ","), func(tag string) bool {
		tag = strings.TrimSpace(tag)
		return tag == "*" || tag == etag(tx.was.seq)
	})
}

// keyOf returns the key that a path names. A slash before it is no part of it, unless that is escaped.
func keyOf(u *url.URL) string {
	if strings.HasPrefix(u.EscapedPath(), "/") {
		return u.Path[1:]
	}
	return u.Path
}

func etag(seq uint64) string { return strconv.Quote(strconv.FormatUint(seq, 10)) }
