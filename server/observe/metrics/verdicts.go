package metrics

import (
	"maps"
	"slices"

	"narad/cluster/health"
)

// Verdicts returns the verdict on each topic that has problems, by name.
type Verdicts func() map[string]health.Verdict

// WatchVerdicts exports the result of read, which each scrape calls.
func (m *Metrics) WatchVerdicts(read Verdicts) { m.verdicts.set(read) }

var judgedTopics = rows[health.Verdict]{byTopic, func(to *textWriter, s *snapshot, visit func(health.Verdict)) {
	read := s.m.verdicts.get()
	if read == nil {
		return
	}
	verdicts := read()
	for _, topic := range slices.Sorted(maps.Keys(verdicts)) {
		to.row(topic)
		visit(verdicts[topic])
	}
}}

func problemFamily() *wideFamily {
	return judgedTopics.gauge("topic_problem",
		"1 for each problem in the verdict on a topic, as the console and narad server report show it; "+
			"otherwise absent. Every node reports on the whole cluster. The level is warning or severe.",
		writeProblems, "problem", "level")
}

func writeProblems(to *textWriter, verdict health.Verdict) {
	seen := map[health.Kind]bool{} // several partitions may be blocked
	for _, p := range verdict {
		level := "warning"
		if p.Severe {
			level = "severe"
		}
		if !seen[p.Kind] {
			to.gauge(1, string(p.Kind), level)
		}
		seen[p.Kind] = true
	}
}
