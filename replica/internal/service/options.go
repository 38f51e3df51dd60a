package service

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	defaultLogBytes      = 64 << 20
	minLogBytes          = 32 << 20
	maxLogBytes          = 2 << 30
	defaultRetainBytes   = 32 << 20
	defaultSlowThreshold = 10 * time.Millisecond

	defaultScrubInterval       = 24 * time.Hour
	defaultScrubBytesPerSecond = 2 << 20
)

// Options configure the resources of all tables. replica.NodeOptions documents the fields.
type Options struct {
	CacheBytes, LogBytes, ReserveBytes, MemoryBytes int64
	RetainBytes                                     int
	CatchUpBytes                                    int64
	SlowReplicaThreshold                            time.Duration
	ScrubInterval                                   time.Duration
	ScrubBytesPerSecond                             int64
}

// withDefaults fills in the defaults that package storage does not, and validates the result.
func (o Options) withDefaults(volatile bool) (Options, error) {
	if volatile && o.RetainBytes == 0 && o.MemoryBytes > 0 {
		o.RetainBytes = int(min(defaultRetainBytes, max(1<<20, o.MemoryBytes/32)))
	}
	o.LogBytes = cmp.Or(o.LogBytes, defaultLogBytes)
	o.RetainBytes = cmp.Or(o.RetainBytes, defaultRetainBytes)
	o.SlowReplicaThreshold = cmp.Or(o.SlowReplicaThreshold, defaultSlowThreshold)
	o.ScrubInterval = cmp.Or(o.ScrubInterval, defaultScrubInterval)
	o.ScrubBytesPerSecond = cmp.Or(o.ScrubBytesPerSecond, defaultScrubBytesPerSecond)
	var errs []error
	require := func(valid bool, field, advice string) {
		if !valid {
			errs = append(errs, fmt.Errorf("%w: NodeOptions.%s is out of range: use %s",
				tableerr.ErrInvalid, field, advice))
		}
	}
	require(o.CacheBytes >= 0, "CacheBytes", "a positive size")
	require(o.LogBytes >= minLogBytes && o.LogBytes <= maxLogBytes, "LogBytes", "32 MiB to 2 GiB")
	require(o.MemoryBytes == 0 || o.MemoryBytes >= 16<<20, "MemoryBytes", "at least 16 MiB")
	require(o.RetainBytes >= 1<<20, "RetainBytes", "at least 1 MiB")
	require(o.SlowReplicaThreshold > 0, "SlowReplicaThreshold", "a positive duration")
	require(o.ScrubInterval < 0 || o.ScrubInterval >= time.Second, "ScrubInterval",
		"at least one second, or a negative value to disable the scrub")
	require(o.ScrubBytesPerSecond > 0, "ScrubBytesPerSecond", "a positive rate")
	return o, errors.Join(errs...)
}

// Configure sets the options. The error is ErrInvalid if one is out of range.
func (s *Service) Configure(options Options) error {
	return s.declare(func() error {
		if _, err := options.withDefaults(false); err != nil {
			return err
		}
		s.options = options
		return nil
	})
}

// AdjustServer adds a function that changes the server's configuration, so that tests can inject faults.
// Call it before Open. The functions run in the reverse order of the calls.
func (s *Service) AdjustServer(adjust func(*server.Config)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.serverAdjustments = append(s.serverAdjustments, adjust)
}
