package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster/health"
)

var descProblem = describe("topic_problem",
	"1 for each problem in the verdict on a topic, as the console and narad server report show it; "+
		"otherwise absent. Every node reports on the whole cluster. The level is warning or severe.",
	"topic", "problem", "level")

// Verdicts returns the verdict on each topic that has problems, by name.
type Verdicts func() map[string]health.Verdict

// WatchVerdicts exports the result of read, which each scrape calls. Call it at most once.
func (m *Metrics) WatchVerdicts(read Verdicts) { m.registry.MustRegister(read) }

// Describe implements prometheus.Collector.
func (Verdicts) Describe(to chan<- *prometheus.Desc) { to <- descProblem }

// Collect implements prometheus.Collector.
func (read Verdicts) Collect(to chan<- prometheus.Metric) {
	for topic, verdict := range read() {
		seen := map[health.Kind]bool{} // several partitions may be blocked
		for _, p := range verdict {
			level := "warning"
			if p.Severe {
				level = "severe"
			}
			if !seen[p.Kind] {
				gauge(to, descProblem, 1, topic, string(p.Kind), level)
			}
			seen[p.Kind] = true
		}
	}
}
