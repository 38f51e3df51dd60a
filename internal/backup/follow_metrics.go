package backup

import (
	"fmt"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

// The limits of a request for the metrics.
const (
	scrapeTimeout        = 10 * time.Second
	maxScrapeHeaderBytes = 64 << 10
)

// archiverMetrics are the metrics of "backup --follow". The ages grow by themselves, so they also show an archiver that
// hangs. Its methods may be called concurrently.
type archiverMetrics struct {
	registry *prometheus.Registry
	gaps     prometheus.Counter
	// restorable and fullBackup have a monotonic clock. They are nil while the archive has none.
	restorable, fullBackup atomic.Pointer[time.Time]
}

func newArchiverMetrics() *archiverMetrics {
	m := &archiverMetrics{registry: prometheus.NewRegistry()}
	m.gaps = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "clusterkit_archive_gaps_total", Help: "Gaps that the archiver has recorded since its start.",
	})
	age := func(name, help string, of *atomic.Pointer[time.Time]) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			if since := of.Load(); since != nil {
				return time.Since(*since).Seconds()
			}
			return math.Inf(1)
		})
	}
	m.registry.MustRegister(m.gaps,
		age("clusterkit_archive_lag_seconds", "Age of the newest moment that can be restored, or +Inf.", &m.restorable),
		age("clusterkit_archive_full_backup_age_seconds", "Age of the newest complete backup, or +Inf.",
			&m.fullBackup))
	return m
}

// observe takes the state after a round that has just ended. hasFiles is false if a restore would lack a file.
func (m *archiverMetrics) observe(state *archive.State, hasFiles bool) {
	monotonic := func(t time.Time) *time.Time {
		if t.IsZero() || !hasFiles {
			return nil
		}
		return new(time.Now().Add(-state.Time.Sub(t).Abs()))
	}
	m.restorable.Store(monotonic(state.Restorable))
	if len(state.Sources) > 0 && !state.IsIncomplete() {
		m.fullBackup.Store(monotonic(state.Sources[0].Began))
	}
}

// serve serves /metrics at an address, unless that is empty, until stop is called.
func (m *archiverMetrics) serve(addr string) (stop func(), _ error) {
	if addr == "" {
		return func() {}, nil
	}
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%w: give --metrics-addr a free address, such as :9464", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{}))
	server := &http.Server{
		Handler: mux, ReadTimeout: scrapeTimeout, WriteTimeout: scrapeTimeout, MaxHeaderBytes: maxScrapeHeaderBytes,
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // If it fails, the alert for a missing metric fires.
	return func() {
		_ = server.Close() // It has nothing to save.
		serving.Wait()
	}, nil
}
