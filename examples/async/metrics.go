package main

import (
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// maxScrapes limits concurrent requests for /metrics. Further requests get status 503.
const maxScrapes = 4

var (
	lagDesc = prometheus.NewDesc("kv_replication_lag_entries",
		"Log entries that a replica has not acknowledged.", []string{"partition", "replica", "in_sync"}, nil)
	behindDesc = prometheus.NewDesc("kv_replication_behind_seconds",
		"How long the primary has been waiting for its slowest in-sync replica.", []string{"partition"}, nil)
	lossesDesc = prometheus.NewDesc("kv_possible_losses_total",
		"Events on this node that may have lost acknowledged writes.", nil, nil)
)

// metricsHandler serves the replication lag and the number of losses in the Prometheus format.
func metricsHandler(ck *clusterkit.ClusterKit, losses *lossLog) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(metrics chan<- prometheus.Metric) {
		metrics <- prometheus.MustNewConstMetric(lossesDesc, prometheus.CounterValue, float64(losses.count()))
		stats, _ := replica.Stats(ck) // A node that has not started has no followers.
		for index, followers := range stats.Followers {
			partition := topology.PartitionID(index)
			var behind time.Duration
			for _, follower := range followers {
				metrics <- prometheus.MustNewConstMetric(lagDesc, prometheus.GaugeValue, float64(follower.LagEntries),
					partition, follower.Node, strconv.FormatBool(follower.InSync))
				if follower.InSync {
					behind = max(behind, follower.Lag)
				}
			}
			metrics <- prometheus.MustNewConstMetric(behindDesc, prometheus.GaugeValue, behind.Seconds(), partition)
		}
	}))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: maxScrapes})
}
