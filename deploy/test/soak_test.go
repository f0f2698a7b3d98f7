//go:build integration

package test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/bench/report"
	"narad/internal/testutil/testcluster"
)

var (
	soakTime = flag.Duration("soak", 0, "run TestSoak for this long")
	soakFrom = flag.String("soak-from", "", "the older binary that TestSoak begins with")
	soakOut  = flag.String("soak-out", "", "the directory for the plots and logs of TestSoak")
)

const (
	soakMemoryMiB = 256
	soakRetention = time.Hour
	soakSamples   = 180
	// maxRestartWarnings is how many warnings the three nodes may log when one of them restarts.
	maxRestartWarnings = 20
)

// soak is a cluster under a steady load, and what has been measured of it.
type soak struct {
	*cluster
	began time.Time
	out   string
	runs  []*testcluster.Process // of the new binary

	memory, descriptors, files, disk report.Plot
}

// TestSoak runs what an operator does: three nodes behind HAProxy, with security, TLS and a memory
// limit. It upgrades them early on and restarts them after a quarter of the time, which leaves the
// rest to show a leak.
func TestSoak(t *testing.T) {
	if *soakTime == 0 {
		t.Skip("runs with make soak-test")
	}
	needs(t, "haproxy")
	s := &soak{cluster: boot(t, soakNodes(t)), out: cmp.Or(*soakOut, t.TempDir())}
	_, proxy := s.launchHAProxy()
	load := startApplication(t, proxy)
	s.began = time.Now()
	defer s.writeReport()

	var restarting, restarted time.Time
	for i := 1; i <= soakSamples; i++ {
		time.Sleep(time.Until(s.began.Add(*soakTime * time.Duration(i) / soakSamples)))
		s.sample()
		switch i {
		case soakSamples / 20:
			s.roll()
		case soakSamples / 4:
			restarting = time.Now()
			s.roll()
			restarted = time.Now()
		}
		if i%10 == 0 {
			t.Logf("%v: %s", time.Since(s.began).Round(time.Second), load)
			s.writeReport()
		}
	}
	load.finish()

	assert.Empty(t, s.logged("ERROR", s.began, time.Now()))
	warnings := s.logged("WARN", restarting, restarted)
	t.Logf("%d warnings in the three restarts, and %d after them", len(warnings), len(s.logged("WARN", restarted, time.Now())))
	assert.LessOrEqual(t, len(warnings), len(s.nodes)*maxRestartWarnings)
	s.checkLevels()
}

func soakNodes(t *testing.T) []container {
	nodes, pair := composeNodes(t), issue()
	for i := range nodes {
		nodes[i].image = *soakFrom
		nodes[i].files = map[string]string{"/etc/tls.crt": pair.Cert, "/etc/tls.key": pair.Key, "/etc/ca.crt": authority.PEM}
		nodes[i].env = append(nodes[i].env, fmt.Sprintf("GOMEMLIMIT=%dMiB", soakMemoryMiB),
			"NARAD_CLUSTER_TLS_CERT_FILE=/etc/tls.crt", "NARAD_CLUSTER_TLS_KEY_FILE=/etc/tls.key",
			"NARAD_CLUSTER_TLS_CA_FILE=/etc/ca.crt")
	}
	return nodes
}

// roll restarts each node with the new binary.
func (s *soak) roll() {
	binary, err := testcluster.Binary()
	require.NoError(s.t, err)
	for _, n := range s.nodes {
		require.NoError(s.t, n.Stop())
		time.Sleep(5 * time.Second) // as long as a pod takes to be replaced
		n.args[0] = binary
		s.start(n)
		s.runs = append(s.runs, n.Process)
	}
}

// sample adds a point to each series. The disk's are summed over the nodes.
func (s *soak) sample() {
	const mib = 1 << 20
	minutes, stored := time.Since(s.began).Minutes(), map[string]float64{}
	for _, n := range s.nodes {
		var size, resident, files int
		statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", n.Pid()))
		require.NoError(s.t, err, "%s has ended", n.host)
		fmt.Sscan(string(statm), &size, &resident)
		s.memory.Add(n.host, minutes, float64(resident*os.Getpagesize())/mib)
		open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.Pid()))
		s.descriptors.Add(n.host, minutes, float64(len(open)))

		_ = filepath.Walk(n.root+"/var/lib/narad", func(path string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() { // any file may be removed meanwhile
				files++
				stored[diskUseOf(path)] += float64(info.Size()) / mib
			}
			return nil
		})
		s.files.Add(n.host, minutes, float64(files))
	}
	for _, use := range []string{useBulk, useQuiet, useDeleting, useLogs} {
		s.disk.Add(use, minutes, stored[use])
	}
}

// The series of the disk's plot.
const (
	useBulk     = "the busy topic"
	useQuiet    = "quiet topics"
	useDeleting = "delete-acked"
	useLogs     = "WAL and Raft"
)

func diskUseOf(path string) string {
	switch {
	case strings.Contains(path, "/topics/bulk"):
		return useBulk
	case strings.Contains(path, "/topics/queue"):
		return useDeleting
	case strings.Contains(path, "/topics/"):
		return useQuiet
	}
	return useLogs
}

// checkLevels checks the series that have had time to level off. A quiet partition starts a new
// file once per retention, so it grows for twice that long (RET-05).
func (s *soak) checkLevels() {
	for _, series := range s.memory.Series {
		assert.Less(s.t, peak(series.Points), float64(soakMemoryMiB), "MiB of %s", series.Name)
	}
	for _, plot := range s.plots() {
		for _, series := range plot.Series {
			needed := soakRetention * 3 / 2
			if series.Name == useQuiet {
				needed *= 2
			}
			s.t.Logf("%s, %s: at most %.0f %s", plot.Title, series.Name, peak(series.Points), plot.Y)
			if *soakTime < needed {
				s.t.Logf("    not checked for growth, which takes a run of %v", needed)
				continue
			}
			assert.False(s.t, grows(series.Points), "%s of %s is still growing", plot.Title, series.Name)
		}
	}
}

func peak(points [][2]float64) float64 {
	return slices.MaxFunc(points, func(a, b [2]float64) int { return cmp.Compare(a[1], b[1]) })[1]
}

// grows compares the peaks of the last two sixths of a run. Level series have differed by 1 %, and
// the smallest by a fraction of its unit.
func grows(points [][2]float64) bool {
	sixth := len(points) / 6
	return peak(points[5*sixth:]) > 1.02*peak(points[4*sixth:5*sixth])+1
}

func TestGrowthIsToldFromASawtooth(t *testing.T) {
	var level, leaking [][2]float64
	for minute := range 90 {
		x, mib := float64(minute), float64(120+minute%10*2)
		level = append(level, [2]float64{x, mib})
		leaking = append(leaking, [2]float64{x, mib + x/3})
	}
	require.False(t, grows(level))
	require.True(t, grows(leaking), "20 MiB an hour")
}

// logged returns the messages of a level that the new binary has logged between two times.
func (s *soak) logged(level string, from, to time.Time) (messages []string) {
	for _, p := range s.runs {
		for line := range strings.Lines(p.Log()) {
			var entry struct {
				Time       time.Time
				Level, Msg string
			}
			require.NoError(s.t, json.Unmarshal([]byte(line), &entry), line)
			if entry.Level == level && entry.Time.After(from) && entry.Time.Before(to) {
				messages = append(messages, entry.Msg)
			}
		}
	}
	return messages
}

func (s *soak) plots() []report.Plot {
	return []report.Plot{
		{Title: "Resident memory", X: "minutes", Y: "MiB", Series: s.memory.Series},
		{Title: "Open descriptors", X: "minutes", Y: "descriptors", Series: s.descriptors.Series},
		{Title: "Files", X: "minutes", Y: "files", Series: s.files.Series},
		{Title: "Disk", X: "minutes", Y: "MiB", Series: s.disk.Series},
	}
}

func (s *soak) writeReport() {
	r := report.Report{Name: "soak", Started: s.began, Sections: []report.Section{{Title: "Soak", Plots: s.plots()}}}
	var picture, figures bytes.Buffer
	require.NoError(s.t, cmp.Or(r.WriteSVG(&picture), r.WriteJSON(&figures)))
	write(s.t, filepath.Join(s.out, "soak.svg"), picture.String())
	write(s.t, filepath.Join(s.out, "soak.json"), figures.String())
	for i, p := range s.runs {
		write(s.t, filepath.Join(s.out, fmt.Sprintf("narad-%d.%d.log", i%len(s.nodes), i/len(s.nodes))), p.Log())
	}
}
