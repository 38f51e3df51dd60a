package client

import (
	"errors"
	"fmt"
	"time"

	sdk "github.com/skshohagmiah/clusterkit/client"
)

// Option changes a default.
type Option func(*options)

type options struct {
	linger, timeout, maxLag time.Duration
	cluster                 []sdk.Option
}

func defaults() options { return options{linger: time.Millisecond, timeout: 10 * time.Second} }

// WithLinger sets how long a write waits to be batched with others.
// With 0, each write is a separate request. Default: 1 ms.
func WithLinger(d time.Duration) Option { return func(o *options) { o.linger = d } }

// WithTimeout limits each batch, and each request whose context has no deadline. Default: 10 s.
func WithTimeout(d time.Duration) Option { return func(o *options) { o.timeout = d } }

// WithMaxLag allows reads from any replica that was up to date at most d ago.
// By default, reads go to the primary.
func WithMaxLag(d time.Duration) Option { return func(o *options) { o.maxLag = d } }

// WithCluster passes options to package client, such as credentials. A node accepts a client
// certificate, the auth token, or a local client that runs as the same OS user.
func WithCluster(opts ...sdk.Option) Option {
	return func(o *options) { o.cluster = append(o.cluster, opts...) }
}

func (o *options) validate() error {
	var errs []error
	if o.linger < 0 {
		errs = append(errs, fmt.Errorf("client: WithLinger(%v): use 0 or more", o.linger))
	}
	if o.timeout <= 0 {
		errs = append(errs, fmt.Errorf("client: WithTimeout(%v): use a duration above 0", o.timeout))
	}
	if o.maxLag < 0 {
		errs = append(errs, fmt.Errorf("client: WithMaxLag(%v): use 0 or more", o.maxLag))
	}
	return errors.Join(errs...)
}
