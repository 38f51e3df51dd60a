package pod

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	// ServiceAccountDir is where the kubelet mounts the token of a pod's service account.
	ServiceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"
	// requestTimeout limits one read. It lets a connection survive one lost packet, which TCP repeats after 1 s.
	requestTimeout = 3 * time.Second
	// maxResponseBytes limits a response. Kubernetes stores no object above 1.5 MiB.
	maxResponseBytes = 4 << 20
	// maxRetryAfter limits the wait that a server can ask for, because a waiting pod does not notice a scale-up.
	maxRetryAfter = time.Minute
)

var (
	// errNoAccess means that the pod has no credentials, or that the server has refused them. A refusal may pass,
	// because a server that has just started can refuse valid requests (kubernetes issues 121635 and 65785).
	errNoAccess = errors.New("this pod may not read the Kubernetes API")
	errNotFound = errors.New("the object does not exist")
)

// busyError is a response that asks the pod to wait, as status 429 does.
type busyError struct {
	error
	retryAt time.Time
}

// API reads objects in the pod's namespace from the Kubernetes API. It is safe for concurrent use.
type API struct {
	// URL is that of the API server, such as https://10.96.0.1:443. It is empty outside Kubernetes.
	URL string
	// AccountDir has the files "token", "namespace" and "ca.crt". Each read opens them, because the kubelet renews
	// them. It stops doing so when the pod terminates, so the manifests ask for a token that outlasts a leave.
	AccountDir string
	// Transport replaces the network and TLS in tests. It is usually nil.
	Transport http.RoundTripper
}

// InCluster returns the API of the cluster that runs this process, as described in
// https://kubernetes.io/docs/tasks/run-application/access-api-from-pod.
func InCluster() API {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), cmp.Or(os.Getenv("KUBERNETES_SERVICE_PORT"), "443")
	if host == "" {
		return API{}
	}
	return API{URL: "https://" + net.JoinHostPort(host, port), AccountDir: ServiceAccountDir}
}

// metadata has the fields of an object's metadata that this package needs.
type metadata struct {
	UID string `json:"uid"`
	// DeletionTimestamp is zero unless the object is being deleted. For a pod, it is the end of the grace period.
	DeletionTimestamp          time.Time `json:"deletionTimestamp"`
	DeletionGracePeriodSeconds int64     `json:"deletionGracePeriodSeconds"`
}

// wantedPods returns the ordinals that a StatefulSet wants. One that is being deleted wants none. If it does not exist,
// the error is errNotFound.
func (a API) wantedPods(ctx context.Context, name string) (ordinals, error) {
	var set struct {
		Metadata metadata `json:"metadata"`
		Spec     struct {
			Replicas *int `json:"replicas"`
			Ordinals struct {
				Start int `json:"start"`
			} `json:"ordinals"`
		} `json:"spec"`
	}
	_, err := a.get(ctx, "apis/apps/v1", "statefulsets/"+name, &set)
	switch {
	case err != nil, !set.Metadata.DeletionTimestamp.IsZero():
		return ordinals{}, err
	case set.Spec.Replicas == nil:
		return ordinals{}, fmt.Errorf("the response for the StatefulSet %s has no spec.replicas", name)
	}
	return ordinals{first: set.Spec.Ordinals.Start, count: *set.Spec.Replicas}, nil
}

// deletionOf returns the grace period of a pod. A pod that was deleted by force is gone, and has no time left.
func (a API) deletionOf(ctx context.Context, name, uid string) (deletion, error) {
	var pod struct {
		Metadata metadata `json:"metadata"`
	}
	now, err := a.get(ctx, "api/v1", "pods/"+name, &pod)
	switch {
	case errors.Is(err, errNotFound), err == nil && pod.Metadata.UID != uid:
		return deletion{hasBegun: true}, nil
	case err != nil || pod.Metadata.DeletionTimestamp.IsZero():
		return deletion{}, err
	}
	return deletion{
		hasBegun:    true,
		gracePeriod: time.Duration(pod.Metadata.DeletionGracePeriodSeconds) * time.Second,
		remaining:   pod.Metadata.DeletionTimestamp.Sub(now),
	}, nil
}

// get decodes one object into result. It returns the time on the server's clock, which the object's times refer to.
func (a API) get(ctx context.Context, group, object string, result any) (now time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := a.send(ctx, group, object)
	if err != nil {
		return now, err
	}
	defer func() { _ = response.Body.Close() }()

	switch response.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return now, errNotFound
	case http.StatusUnauthorized, http.StatusForbidden:
		return now, fmt.Errorf("%w: status %d for %s: let its service account get that object",
			errNoAccess, response.StatusCode, object)
	default:
		err := fmt.Errorf("get %s: status %d", object, response.StatusCode)
		if wait := retryAfter(response.Header); wait > 0 {
			return now, busyError{err, time.Now().Add(wait)}
		}
		return now, err
	}
	if err := json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes)).Decode(result); err != nil {
		return now, fmt.Errorf("get %s: %w", object, err)
	}
	if now, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		return now, nil
	}
	return time.Now(), nil
}

// retryAfter returns the wait that a response asks for, or 0. Kubernetes gives it in seconds, and never as a date.
func retryAfter(header http.Header) time.Duration {
	seconds, _ := strconv.ParseUint(header.Get("Retry-After"), 10, 16) // Too large a number gives the largest.
	return min(time.Duration(seconds)*time.Second, maxRetryAfter)      //#nosec G115 -- it has 16 bits
}

// send makes one request on a new connection, so that a retry can reach another server. It follows no redirect, and
// uses no proxy.
func (a API) send(ctx context.Context, group, object string) (*http.Response, error) {
	if a.URL == "" {
		return nil, fmt.Errorf("%w: KUBERNETES_SERVICE_HOST is not set", errNoAccess)
	}
	token, tokenErr := a.readAccountFile("token")
	namespace, namespaceErr := a.readAccountFile("namespace")
	authority, authorityErr := a.readAccountFile("ca.crt")
	if err := cmp.Or(tokenErr, namespaceErr, authorityErr); err != nil {
		return nil, fmt.Errorf("%w: %w: mount the token of its service account", errNoAccess, err)
	}

	url := a.URL + "/" + group + "/namespaces/" + namespace + "/" + object
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Accept", "application/json")

	transport := a.Transport
	if transport == nil {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(authority)) // Without a valid one, the handshake fails.
		transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("get %s from %s: %w", object, a.URL, err)
	}
	return response, nil
}

func (a API) readAccountFile(name string) (string, error) {
	content, err := os.ReadFile(filepath.Join(a.AccountDir, name)) //#nosec G304 -- the kubelet mounts it
	return strings.TrimSpace(string(content)), err
}
