// Package kubeapi is a stand-in for the two reads of the Kubernetes API that package statefulset makes. It is not
// public API. "make kubernetes" tests the same reads against a real API server.
package kubeapi

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"
)

const (
	namespace = "shop"
	token     = "the-token-of-the-service-account"
)

// Silent is the fault of a server that never responds; see [Server.Fail].
const Silent = -1

// Server has one StatefulSet and its pods. It is an http.Handler, and an http.RoundTripper that needs no network.
// It is safe for concurrent use.
type Server struct {
	mux *http.ServeMux

	mu       sync.Mutex
	set      object            // nil if the StatefulSet is gone
	pods     map[string]object // the metadata, by name
	fault    int
	wait     time.Duration // the Retry-After of the fault, or 0
	requests int
}

type object = map[string]any

// New returns a server whose StatefulSet has the given name and wants that many pods. No pod exists yet.
func New(name string, replicas int) *Server {
	s := &Server{mux: http.NewServeMux(), pods: make(map[string]object)}
	s.Scale(0, replicas)
	s.mux.HandleFunc("GET /apis/apps/v1/namespaces/"+namespace+"/statefulsets/"+name,
		func(w http.ResponseWriter, _ *http.Request) { respond(w, s.set, s.set != nil) })
	s.mux.HandleFunc("GET /api/v1/namespaces/"+namespace+"/pods/{name}", func(w http.ResponseWriter, r *http.Request) {
		metadata, found := s.pods[r.PathValue("name")]
		respond(w, object{"metadata": metadata}, found)
	})
	return s
}

func respond(w http.ResponseWriter, o object, found bool) {
	if !found {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	_ = json.NewEncoder(w).Encode(o) // The client may have given up.
}

// AccountDir returns a directory with the files of a service account that the server accepts. authority is in PEM.
func AccountDir(t testing.TB, authority []byte) string {
	dir := t.TempDir()
	for name, content := range map[string]string{"token": token, "namespace": namespace, "ca.crt": string(authority)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// Scale sets spec.ordinals.start and spec.replicas. It creates the StatefulSet again if that was deleted.
func (s *Server) Scale(start, replicas int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	spec := object{"replicas": replicas}
	if start != 0 {
		spec["ordinals"] = object{"start": start}
	}
	s.set = object{"metadata": object{}, "spec": spec}
}

// DeleteSet deletes the StatefulSet. In the foreground, it stays visible until its pods are gone.
func (s *Server) DeleteSet(inForeground bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if inForeground {
		s.set["metadata"] = object{"deletionTimestamp": time.Now().Format(time.RFC3339)}
	} else {
		s.set = nil
	}
}

// CreatePod creates a pod, or replaces the one with that name. It returns the pod's UID.
func (s *Server) CreatePod(name string) (uid string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	uid = rand.Text()
	s.pods[name] = object{"uid": uid}
	return uid
}

// DeletePod begins the grace period of a pod. Without one, the pod is gone. The caller sends the signal.
func (s *Server) DeletePod(name string, gracePeriod time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pods[name]["deletionTimestamp"] = time.Now().Add(gracePeriod).Format(time.RFC3339)
	s.pods[name]["deletionGracePeriodSeconds"] = gracePeriod / time.Second
	if gracePeriod == 0 {
		delete(s.pods, name)
	}
}

// Fail makes the server respond to all requests with an HTTP status, or be Silent. The fault 0 ends that.
func (s *Server) Fail(fault int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault, s.wait = fault, 0
}

// Throttle makes the server respond to all requests with status 429, and ask for a wait in Retry-After. Fail ends that.
func (s *Server) Throttle(wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault, s.wait = http.StatusTooManyRequests, wait
}

// Requests returns how many requests the server has received.
func (s *Server) Requests() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !s.serve(w, r) {
		<-r.Context().Done()
	}
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) (hasResponded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	w.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
	_, pattern := s.mux.Handler(r)
	switch {
	case s.fault == Silent:
		return false
	case s.fault != 0:
		if s.wait > 0 {
			w.Header().Set("Retry-After", strconv.Itoa(int(s.wait/time.Second)))
		}
		w.WriteHeader(s.fault)
	case r.Header.Get("Authorization") != "Bearer "+token:
		w.WriteHeader(http.StatusUnauthorized)
	case pattern == "": // The manifests grant nothing else.
		w.WriteHeader(http.StatusForbidden)
	default:
		s.mux.ServeHTTP(w, r)
	}
	return true
}

// RoundTrip implements http.RoundTripper.
func (s *Server) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	s.ServeHTTP(recorder, r.Clone(r.Context()))
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return recorder.Result(), nil
}
