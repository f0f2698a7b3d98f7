package report

import (
	"bytes"
	"fmt"
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/sim"
	"narad/sim/campaign"
	"narad/sim/disk"
	"narad/sim/model"
	"narad/sim/workload"
)

// ackedMessage records a small run without faults, and blames the first message that is acked.
func ackedMessage(t *testing.T, profile workload.Profile) (r *Recording, message int) {
	o := workload.Options{Profile: profile, Limits: &workload.Limits{
		Operations: 100, Traffic: 3 * time.Second, Producers: 1, Consumers: 1, Topics: 2,
		Partitions: 1, Size: 10, FaultsBelow: 1, ScriptsBelow: 1,
	}}
	for !regexp.MustCompile(`"(mixed|replicated) load"`).MatchString(workload.PlanOf(o)) {
		o.Seed++
	}
	o.Choices, o.Record = []uint32{}, true // the plainest plan, whatever the seed would draw
	for _, p := range workload.Run(o).Parts {
		if strings.HasPrefix(p.Name, workload.FeatureGoal) {
			o.Limits.Dropped = append(o.Limits.Dropped, p.Name)
		}
	}
	r = Record(campaign.NewCase(o, workload.Result{}), o)
	require.NoError(t, r.Result.Err)
	require.Equal(t, workload.Run(o).Hash, r.Result.Hash, "recording changes nothing")
	at := slices.IndexFunc(r.Responses, func(v Response) bool { return !v.isProduce() })
	require.GreaterOrEqual(t, at, 0)
	first := r.Responses[at]
	r.Result.Err = model.Violate("INV-02", "offset %d of %v is wrong", model.Offset(first.Offset), first.Key)
	return r, first.Message
}

// From an offset alone, the story finds the message, its produce, its files and its ack.
func TestStory(t *testing.T) {
	for _, c := range []struct {
		profile workload.Profile
		log     string
		copies  int
	}{
		{workload.NodeProfile, "the WAL", 1},
		{workload.ClusterProfile, "the WAL", 1},
		{workload.ReplicasProfile, "the Raft log", 3},
	} {
		t.Run(string(c.profile), func(t *testing.T) {
			r, message := ackedMessage(t, c.profile)
			var text, page bytes.Buffer
			r.Explain(&text)
			steps := []string{
				"(?s)The story of M\n", "produce of M", "M is written to " + c.log,
				"M is durable in " + c.log, "gets a 202; copies now: n", "a consume gets M",
				"the ack of offset 0 of topic0/0 succeeds", "INV-02 is violated",
			}
			want := strings.ReplaceAll(strings.Join(steps, ".*"), "M", fmt.Sprint("message ", message))
			require.Regexp(t, want, text.String())
			require.NotContains(t, text.String(), fmt.Sprint("message ", message+1))

			story := r.Story()
			require.Equal(t, c.copies, strings.Count(story.Copies[0], "topic0/0 at offset 0 (durable)"))
			require.NoError(t, r.HTML(&page))
			header, _, _ := strings.Cut(html.UnescapeString(page.String()), "</header>")
			require.Regexp(t, strings.Replace(want, "\n", "", 1), header)
		})
	}
}

// A network cut is a fault, and neither scheduler delays nor retries bury it.
func TestStoryOfANoisyRun(t *testing.T) {
	r := &Recording{Lines: []Line{
		{At: 1, Kind: sim.FaultLine, Text: "network: cut n1 -> n2"},
		{At: 1, Kind: sim.FaultLine, Text: "network: cut n2 -> n1"},
	}}
	r.Result.Err = model.Violate("AVL-05", "the cluster is not ready")
	for i := range 1000 {
		r.Lines = append(r.Lines,
			Line{At: 2, Kind: sim.StarvationLine, Text: "starve n1.1/pump#3 for 1s"},
			Line{At: 2, Kind: sim.MetadataLine, Text: fmt.Sprint("metastore: n1 leads term ", i)})
	}
	var told []string
	for _, e := range r.Story().Entries {
		told = append(told, e.Text)
	}
	require.Equal(t, []string{
		"network: cut n1 -> n2, n2 -> n1", "metastore: n1 leads term 0",
		"metastore: n1 leads term 999 (the last of 1000 like this)", "AVL-05 is violated",
	}, told)
	require.Contains(t, r.decisive(), "has 1 fault")
}

// A slow call causes no event, and other calls are still under way when its client fails the run.
func TestStoryHasTheCallThatFailed(t *testing.T) {
	at := func(seconds float64) env.Instant { return env.Instant(seconds * 1e9) }
	r := &Recording{End: at(8), failed: true, failedIn: "consumer#7", Lines: []Line{
		{At: at(1), Kind: sim.StarvationLine, Text: "starve n1.1/pump#3 for 2s", For: 2 * time.Second},
		{At: at(6), Kind: sim.StarvationLine, Text: "starve n1.1/rpc#4 for 1.7s", For: 1700 * time.Millisecond},
		{At: at(7), Kind: sim.StarvationLine, Text: "starve n1.1/pump#3 for 1ms", For: time.Millisecond},
	}}
	r.Calls = []workload.Call{{Client: "consumer#7", Name: "ack", Node: "n3", Start: at(5), End: r.End}}
	for i := range 100 {
		name := "consume " + strings.Repeat("x", i)
		r.Calls = append(r.Calls, workload.Call{Name: name, Task: 1, Start: at(7), End: r.End, Pending: true})
	}
	r.Result.Err = model.Violate("INV-27", "an ack took too long")
	var story strings.Builder
	for _, e := range r.Story().Entries {
		fmt.Fprintln(&story, e.Text)
	}
	require.Contains(t, story.String(), "ack to n3, returned after 3s\nstarve n1.1/rpc#4 for 1.7s\n")
	require.NotContains(t, story.String(), "pump")
}

func TestKeepClosest(t *testing.T) {
	list := make([]Entry, 100)
	for i := range list {
		list[i] = Entry{order: i, rank: nearby}
	}
	list[40].rank = own
	var kept []int
	for _, e := range keepClosest(list, nearby, 5) {
		kept = append(kept, e.order)
	}
	require.Equal(t, []int{39, 40, 41, 97, 98, 99}, kept)
}

// The disk, not the engine, says what has become of a copy.
func TestCopyWatcherAsksTheDisk(t *testing.T) {
	m := sim.New(sim.Options{}).Machine("n1", sim.MachineConfig{})
	d, f := m.Disk(), &copyWatcher{messages: []int{7}}
	write := func(name string) disk.Ino {
		file, err := d.Create(d.Root(), name)
		require.NoError(t, err)
		w := sim.Write{Machine: m, File: file, Path: name, Data: []byte("m000000006 m000000007 ")}
		require.NoError(t, d.WriteAt(file, w.Data, 0))
		for _, s := range storedBy(w) {
			f.wrote(w, s)
		}
		return file
	}
	expect := func(want string) {
		t.Helper()
		f.look(anyNode)
		require.Equal(t, want, f.describe(7))
	}
	a := write("a")
	expect("n1 in a (not synced)")
	write("b")
	require.NoError(t, d.Rename(d.Root(), "b", "c"))
	d.SyncAll()
	expect("n1 in a (durable), n1 in c (durable)")
	require.NoError(t, d.Truncate(a, 11))
	expect("n1 in c (durable)")
	m.Wipe()
	expect("none on any disk")
}
