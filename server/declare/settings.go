package declare

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/declare/terms"
	"narad/server/internal/sqsqueue"
)

// Keys that have rules beyond their rows.
const (
	keyPartitions     = "partitions"
	keyReplicas       = "replicas"
	keyDeadLetter     = "dead-letter"
	keyTracked        = "tracked"
	keyMaxAckedAhead  = "max-acked-ahead"
	keyDurable        = "durable-leases"
	keyOrdered        = "ordered"
	keyConcurrency    = "concurrency"
	keyRate           = "rate"
	keyBurst          = "burst"
	keyFair           = "fair"
	keyKeyConcurrency = "key-concurrency"
	keyKeyRate        = "key-rate"
	keyParent         = "parent"
	keyDelay          = "delay"
	keyRetention      = "retention"
	keyExpire         = "expire"
	keySchema         = "schema"
)

// existing is a topic as the server has it.
type existing struct {
	metastore.Topic
	parent  string
	delayMs int64
	schema  []byte // the latest version, or nil
}

// request is what the settings of a declaration ask for.
type request struct {
	engine.TopicPatch
	replicas int
	parent   string
	delayMs  int64
	schema   []byte
}

// setting is one key of a declaration, with its value.
type setting struct {
	key     string
	line    int
	value   string                 // in the form that in returns
	fixed   bool                   // it can only be set at creation
	implied bool                   // the file does not name it
	addTo   func(*request)         // sets the value
	in      func(*existing) string // returns the topic's value
}

// row reads the value of a key. The caller fills in the key and its line.
type row func(*yaml.Node) (setting, error)

// kind is a type of value.
type kind[T any] struct {
	parse  func(*yaml.Node) (T, error)
	format func(T) string // is equal for values that mean the same
}

// changeable returns the row of a setting that an existing topic can be given.
func changeable[T any](k kind[T], get func(*existing) T, set func(*request, T)) row {
	return func(n *yaml.Node) (setting, error) {
		v, err := k.parse(n)
		return setting{
			value: k.format(v),
			addTo: func(r *request) { set(r, v) },
			in:    func(t *existing) string { return k.format(get(t)) },
		}, err
	}
}

// fixed returns the row of a setting that a topic keeps from its creation.
func fixed[T any](k kind[T], get func(*existing) T, set func(*request, T)) row {
	return func(n *yaml.Node) (setting, error) {
		s, err := changeable(k, get, set)(n)
		s.fixed = true
		return s, err
	}
}

// sharedRows are the settings of both topics and queues.
var sharedRows = map[string]row{
	keyPartitions: changeable(positive,
		func(t *existing) int { return int(t.Partitions) },
		func(r *request, n int) { r.Partitions = &n }),
	keyReplicas: fixed(positive,
		func(t *existing) int { return max(int(t.Replicas), 1) },
		func(r *request, n int) { r.replicas = n }),
	"max-in-flight": changeable(positive,
		func(t *existing) int { return int(t.MaxInFlight) },
		func(r *request, n int) { r.MaxInFlight = &n }),
	"delete-acked": changeable(boolean,
		func(t *existing) bool { return t.DeleteAcked },
		func(r *request, on bool) { r.DeleteAcked = &on }),
	"max-size": changeable(size,
		func(t *existing) int64 { return t.MaxSizeBytes },
		func(r *request, n int64) { r.MaxSizeBytes = &n }),
	keyConcurrency: changeable(concurrency,
		func(t *existing) int { return int(t.Concurrency) },
		func(r *request, n int) { r.Concurrency = &n }),
	keyRate: changeable(rate,
		func(t *existing) engine.Rate { return t.Rate },
		func(r *request, v engine.Rate) { r.Rate = &v }),
	keyBurst: changeable(positiveMillis,
		func(t *existing) int64 { return t.Burst().Milliseconds() },
		func(r *request, ms int64) { r.Burst = new(duration(ms)) }),
	keyFair: changeable(boolean,
		func(t *existing) bool { return t.Fair },
		func(r *request, on bool) { r.Fair = &on }),
	keyKeyConcurrency: changeable(concurrency,
		func(t *existing) int { return int(t.KeyConcurrency) },
		func(r *request, n int) { r.KeyConcurrency = &n }),
	keyKeyRate: changeable(rate,
		func(t *existing) engine.Rate { return t.KeyRate },
		func(r *request, v engine.Rate) { r.KeyRate = &v }),
	"weights": changeable(weights,
		func(t *existing) map[string]int { return t.Weights.Map() },
		func(r *request, byKey map[string]int) { r.Weights = &byKey }),
	"max-deliveries": changeable(positiveOrNone,
		func(t *existing) int { return int(t.MaxDeliveries) },
		func(r *request, n int) { r.MaxDeliveries = &n }),
	keyDeadLetter: changeable(topicName,
		func(t *existing) string { return t.DeadLetterTopic },
		func(r *request, name string) { r.DeadLetterTopic = &name }),
	keyParent: changeable(topicName,
		func(t *existing) string { return t.parent },
		func(r *request, name string) { r.parent = name }),
	keySchema: changeable(document,
		func(t *existing) []byte { return t.schema },
		func(r *request, doc []byte) { r.schema = doc }),
}

var topicRows = withShared(map[string]row{
	keyRetention: changeable(retention,
		func(t *existing) int64 { return t.RetentionMs },
		func(r *request, ms int64) { r.RetentionMs = &ms }),
	"visibility": changeable(positiveMillis,
		func(t *existing) int64 { return t.VisibilityMs },
		func(r *request, ms int64) { r.Visibility = new(duration(ms)) }),
	keyMaxAckedAhead: changeable(positive,
		func(t *existing) int { return int(t.MaxAckedAhead) },
		func(r *request, n int) { r.MaxAckedAhead = &n }),
	keyTracked: changeable(boolean,
		func(t *existing) bool { return t.Tracked },
		func(r *request, on bool) { r.Tracked = &on }),
	keyExpire: expire,
	keyDurable: changeable(forGood,
		func(t *existing) bool { return t.DurableLeases },
		func(r *request, on bool) { r.DurableLeases = &on }),
	keyOrdered: fixed(boolean,
		func(t *existing) bool { return t.Ordered },
		func(r *request, on bool) { r.Ordered = &on }),
	"backoff": changeable(durations,
		func(t *existing) []int64 { return t.Backoff.DelaysMs() },
		func(r *request, list []int64) { r.Backoff = new(each(list, duration)) }),
	"dedup-window": changeable(positiveMillis,
		func(t *existing) int64 { return t.DedupWindowMs },
		func(r *request, ms int64) { r.DedupWindow = new(duration(ms)) }),
	"dedup-records": changeable(positive,
		func(t *existing) int { return int(t.DedupRecords) },
		func(r *request, n int) { r.DedupRecords = &n }),
	keyDelay: changeable(millis,
		func(t *existing) int64 { return t.delayMs },
		func(r *request, ms int64) { r.delayMs = ms }),
})

var queueRows = withShared(map[string]row{
	"visibility":       attribute(sqsqueue.VisibilityTimeout, seconds),
	keyRetention:       attribute(sqsqueue.RetentionPeriod, seconds),
	keyDelay:           attribute(sqsqueue.DelaySeconds, seconds),
	"receive-wait":     attribute(sqsqueue.ReceiveWait, seconds),
	"max-message-size": attribute(sqsqueue.MaximumMessageSize, positive),
	"tags":             tags,
})

var fifoRows = func() map[string]row {
	rows := maps.Clone(queueRows)
	rows["content-dedup"] = changeable(boolean,
		func(t *existing) bool { return sqsqueue.DeduplicatesContent(&t.Topic) },
		func(r *request, on bool) { sqsqueue.SetDeduplicatesContent(&r.TopicPatch, on) })
	return rows
}()

func withShared(rows map[string]row) map[string]row {
	maps.Copy(rows, sharedRows)
	return rows
}

// attribute returns the row of a queue attribute.
func attribute(a sqsqueue.Attribute, k kind[int]) row {
	bounded := k
	bounded.parse = func(n *yaml.Node) (int, error) {
		v, err := k.parse(n)
		if err == nil && (v < a.Low || v > a.High) {
			err = fmt.Errorf("must be %s to %s", k.format(a.Low), k.format(a.High))
		}
		return v, err
	}
	return changeable(bounded,
		func(t *existing) int { return a.Of(&t.Topic) },
		func(r *request, v int) { a.Set(&r.TopicPatch, v) })
}

// expire is the row of a setting that a plain topic matches with neither value.
func expire(n *yaml.Node) (setting, error) {
	on, err := parseBool(n)
	return setting{
		value: strconv.FormatBool(on),
		addTo: func(r *request) { r.Expire = &on },
		in: func(t *existing) string {
			if !t.Tracked {
				return "always"
			}
			return strconv.FormatBool(t.Expires())
		},
	}, err
}

// tags is the row of a queue's tags. Those that the file does not name are neither compared nor
// removed (A1).
func tags(n *yaml.Node) (setting, error) {
	errTags := errors.New("must be a mapping of names to text")
	pairs, err := pairsOf(n, "a mapping")
	if err != nil {
		return setting{}, errTags
	}
	want := map[string]string{}
	for _, p := range pairs {
		var value string
		if !decodeScalar(p.value, &value) {
			return setting{}, errTags
		}
		want[p.key] = value
	}
	format := func(get func(name string) (string, bool)) string {
		var all []string
		for _, name := range slices.Sorted(maps.Keys(want)) {
			if value, found := get(name); found {
				all = append(all, fmt.Sprintf("%q: %q", name, value))
			}
		}
		return "{" + strings.Join(all, ", ") + "}"
	}
	return setting{
		value: format(metastore.NewLabels(want).Get),
		addTo: func(r *request) { r.Tags = &engine.MapEdit{Set: want} },
		in:    func(t *existing) string { return format(t.Tags.Get) },
	}, nil
}

func duration(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

func millisText(ms int64) string { return terms.Duration(duration(ms)) }

func each[T, U any](list []T, convert func(T) U) (converted []U) {
	for _, v := range list {
		converted = append(converted, convert(v))
	}
	return converted
}
