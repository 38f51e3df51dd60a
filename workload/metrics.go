package workload

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// collect sends the metrics of the routes, functions and jobs.
func (s *set) collect(out chan<- prometheus.Metric) {
	describe := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("clusterkit_"+name, help, labels, nil)
	}
	requests := describe("route_requests_total", "Routed requests and items of functions, by what this node did: "+
		"local, failed (a function's error), forwarded, invalid (a bad key or body), unavailable (status 503) or "+
		"unknown (502).", "route", "outcome")
	running := describe("jobs_running", "Calls of a job or singleton that are running on this node.", "kind", "name")
	failures := describe("job_failures_total", "Calls of a job or singleton that failed or panicked.", "kind", "name")
	for _, stats := range s.Stats() {
		kind, name := string(stats.Workload.Kind), stats.Workload.Name
		for outcome, count := range stats.Requests {
			out <- prometheus.MustNewConstMetric(requests, prometheus.CounterValue, float64(count), name, outcome)
		}
		if stats.Workload.Kind != topology.WorkloadRoute {
			out <- prometheus.MustNewConstMetric(running, prometheus.GaugeValue, float64(stats.Running), kind, name)
			out <- prometheus.MustNewConstMetric(failures, prometheus.CounterValue, float64(stats.Failures), kind, name)
		}
	}
}
