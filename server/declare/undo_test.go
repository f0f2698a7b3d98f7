package declare

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/server/broker"
)

// from applies a file that has a path.
func (r *rig) from(path, text string) []string {
	r.t.Helper()
	r.path = path
	defer func() { r.path = "" }()
	return r.apply("root", text)
}

// edit changes a topic by hand.
func (r *rig) edit(name string, patch engine.TopicPatch) {
	_, err := r.node.AlterTopic(name, patch)
	require.NoError(r.t, err)
}

func (r *rig) valueOf(name, key string) (value string) {
	require.NoError(r.t, r.broker.RunAs("root", "test", func(c *broker.Call) error {
		t, _ := lookUp(c, name)
		row, _ := (&declaration{kind: "topic"}).rowFor(key)
		value = row.of(t).value
		return nil
	}))
	return value
}

func forced(f *File, ctx context.Context, c *broker.Call) ([]Result, error) {
	return f.Forced().Apply(ctx, c)
}

// A8: once all lines are deleted, each setting is as in a new topic, or is named. TestApply
// requires that the file has every setting.
func TestDeletingEveryLine(t *testing.T) {
	bare := "queues: {mail: , mail-dead: }\n" +
		"topics: {late: , orders: , dead: , plain: , fleeting: , events: , accounts: , imports: }"
	r, fresh := newRig(t), newRig(t)
	fresh.apply("root", bare)
	r.apply("root", everything)

	var named, differing []string
	for _, line := range r.apply("root", bare) {
		words := strings.Fields(line)
		for _, word := range words {
			if key, isKept := strings.CutPrefix(word, "!"); isKept {
				named = append(named, words[1]+" "+key)
			}
		}
	}
	keys := slices.Concat(slices.Collect(maps.Keys(topicRows)), []string{"receive-wait", "max-message-size"})
	for _, name := range r.store.State().TopicNames() {
		for _, key := range keys {
			if r.valueOf(name, key) != fresh.valueOf(name, key) {
				differing = append(differing, name+" "+key)
			}
		}
	}
	require.ElementsMatch(t, []string{
		"orders partitions", "orders durable-leases", "orders schema", "late parent", "late delay",
		"accounts ordered",
	}, named)
	// No line has named these, and none can be taken back.
	implied := []string{
		"late partitions", "late schema", "plain tracked", "plain expire", "mail partitions",
		"accounts durable-leases", "imports partitions", "imports durable-leases",
	}
	require.ElementsMatch(t, append(named, implied...), differing)
	mail, _ := r.store.Get("mail")
	require.Empty(t, mail.Tags)
}

func TestChangesByHand(t *testing.T) {
	r := newRig(t)
	r.apply("root", "topics: {t: {concurrency: 5, key-rate: 1/s}}\nqueues: {q: {tags: {a: 1, b: 2}}}")
	r.edit("t", engine.TopicPatch{Concurrency: new(2), MaxInFlight: new(7), KeyConcurrency: new(1)})
	r.edit("q", engine.TopicPatch{Tags: &engine.MapEdit{Set: map[string]string{"c": "3"}}})
	require.Equal(t, []string{
		"change t concurrency:2>none key-rate:1/s>none",
		`change q tags:{"a": "1"}>{"a": "9"} tags:{"b": "2"}>{}`,
	}, r.apply("root", "topics: {t: }\nqueues: {q: {tags: {a: 9}}}"))
	q, _ := r.store.Get("q")
	require.Equal(t, map[string]string{"a": "9", "c": "3"}, q.Tags.Map())

	// What has been undone is the file's no longer.
	r.edit("t", engine.TopicPatch{Concurrency: new(3), Schedule: new("@daily")})
	require.Equal(t, []string{"none t !schedule"}, r.apply("root", "topics: {t: }"))
}

// An earlier release has left no record, like a change by hand.
func TestMatchingFileTakesOver(t *testing.T) {
	r := newRig(t)
	_, err := r.node.CreateTopic(engine.TopicSpec{Name: "ann-t", Schedule: "@daily"})
	require.NoError(t, err)
	const scheduled, bare = "topics: {ann-t: {schedule: '@daily'}}", "topics: {ann-t: }"
	require.Equal(t, []string{"none ann-t"}, r.apply("ann", scheduled), "she may only read it")
	require.Equal(t, []string{"none ann-t !schedule"}, r.apply("root", bare))
	require.Equal(t, []string{"none ann-t"}, r.apply("root", scheduled))

	_, err = r.run((*File).Apply, "ann", bare)
	require.Equal(t, broker.CodePermissionDenied, broker.Classify(err).Code)
	require.Equal(t, []string{`change ann-t schedule:"@daily">none`}, r.apply("root", bare))
}

func TestSeveralFiles(t *testing.T) {
	r := newRig(t)
	const a = "topics: {dead: {retention: 30d}, a: {schedule: '@daily'}, copy: {parent: a}}"
	r.from("/a/topics.yaml", a)
	for i, path := range []string{"/b/topics.yaml", "/a/other.yaml", "", ""} {
		require.Equal(t, []string{fmt.Sprint("create t", i)},
			r.from(path, fmt.Sprintf("topics: {t%d: {schedule: '@daily'}}", i)))
	}
	require.Equal(t, []string{"none dead"}, r.from("/a/b.yaml", "topics: {dead: }"))
	require.Equal(t, []string{"none dead", "none t0"},
		r.from("/b/topics.yaml", "topics: {dead: , t0: {schedule: '@daily'}}"))
	require.Equal(t, []string{"change dead max-in-flight:1024>9 !retention"},
		r.from("/a/b.yaml", "topics: {dead: {max-in-flight: 9}}"))

	// Another checkout has the same file.
	left := []string{"undeclared a !schedule", "undeclared copy !parent"}
	require.Equal(t, append([]string{"change dead retention:30d>7d"}, left...),
		r.from("/ci/7/topics.yaml", "topics: {dead: }"))
	require.Equal(t, left, r.from("/a/topics.yaml", ""))
	r.edit("a", engine.TopicPatch{Schedule: new("")})
	require.Equal(t, left[1:], r.from("/a/topics.yaml", ""))

	// A file with a new name takes over what it names.
	r.from("/a/renamed.yaml", "topics: {t1: {schedule: '@daily'}}")
	require.Empty(t, r.from("/a/other.yaml", ""))
	require.Equal(t, []string{`change t1 schedule:"@daily">none`}, r.from("/a/renamed.yaml", "topics: {t1: }"))

	r.from("", "topics: {bare: , nightly: {schedule: '@daily'}}")
	require.Equal(t, []string{"none bare", "undeclared nightly !schedule"}, r.from("", "topics: {bare: }"))
}

// A9
func TestDefaultsDeleteNoMessages(t *testing.T) {
	atStart := func(f *File, ctx context.Context, c *broker.Call) ([]Result, error) {
		f, _, err := f.WithoutLosses(c)
		require.NoError(t, err)
		f, conflicts := f.WithoutConflicts(c)
		require.Empty(t, conflicts)
		return f.Apply(ctx, c)
	}
	for _, tc := range []struct {
		before, after, kept string
		acked               bool
	}{
		{"topics: {t: {tracked: false, retention: forever}}", "topics: {t: {tracked: false}}", "!retention", false},
		{"topics: {t: {retention: 30d, expire: true}}", "topics: {t: {expire: true}}", "!retention", false},
		{"topics: {t: {expire: false, durable-leases: true}}", "queues: {t: }", "!expire", false},
		{"queues: {t: {retention: 14d}}", "queues: {t: }", "!retention", false},
		{"queues: {t: {delete-acked: false}}", "queues: {t: }", "!delete-acked", true},
		{"queues: {t: {max-deliveries: 3, dead-letter: d}, d: }", "queues: {t: }", "!dead-letter !max-deliveries", false},
	} {
		r := newRig(t)
		r.apply("root", tc.before)
		require.NoError(t, r.node.Produce(engine.Message{Topic: "t", Payload: []byte("job")}))
		d, err := r.node.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute})
		require.NoError(t, err)
		if tc.acked {
			require.NoError(t, r.node.Ack("t", d.Handle))
		}

		want := []string{"none t " + tc.kept}
		require.Equal(t, want, r.apply("root", tc.after), tc.before)
		lines, err := r.run(atStart, "root", tc.after)
		require.NoError(t, err)
		require.Equal(t, want, lines, tc.before)
		lines, err = r.run(forced, "root", tc.after)
		require.NoError(t, err)
		require.Regexp(t, "^change t [^!]*$", lines[0], tc.before)
	}
}

func TestNothingIsRecordedForAnOlderMember(t *testing.T) {
	state := metastore.Scratch(&metastore.State{})
	older := metastore.Member{ID: "old", Volume: "1", Level: metastore.OldestPeerLevel - 1}
	require.NoError(t, state.Propose(func(*metastore.State) (metastore.Change, error) {
		return metastore.PutMember(older), nil
	}))
	err := broker.RehearseOffline(state.State(), false, broker.Options{}, func(c *broker.Call) error {
		for _, text := range []string{"topics: {t: {max-in-flight: 9}}", "topics: {t: }"} {
			f, err := Parse([]byte(text), Defaults{Topics: broker.TopicDefaults{Partitions: 3, MaxPartitions: 3}})
			require.NoError(t, err)
			_, err = f.Apply(t.Context(), c)
			require.NoError(t, err)
		}
		topic, _ := c.Store().Get("t")
		require.Empty(t, topic.Declared)
		require.EqualValues(t, 9, topic.MaxInFlight)
		_, err := c.Store().Update("t", topic.ID, func(t *metastore.Topic) error {
			t.Declared = metastore.NewLabels(map[string]string{keyTopic: "0/"})
			return nil
		})
		return err
	})
	require.ErrorIs(t, err, metastore.ErrOlderMember)
}
