package declare

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"narad/internal/metastore"
	"narad/internal/textfile"
	"narad/server/broker/schema"
	"narad/server/declare/terms"
)

// The kinds of value. Their errors continue a sentence that begins with the key.
var (
	positive       = kind[int]{parsePositive, strconv.Itoa}
	positiveOrNone = kind[int]{parsePositiveOrNone, terms.Concurrency}
	boolean        = kind[bool]{parseBool, strconv.FormatBool}
	forGood        = kind[bool]{parseTrue, strconv.FormatBool}
	topicName      = kind[string]{parseName, nameText}
	millis         = kind[int64]{parseMillis, millisText}
	positiveMillis = kind[int64]{parsePositiveMillis, millisText}
	retention      = kind[int64]{parseRetention, retentionText}
	durations      = kind[[]int64]{parseDurations, durationsText}
	seconds        = kind[int]{parseSeconds, func(n int) string { return millisText(1000 * int64(n)) }}
	document       = kind[[]byte]{parseDocument, documentText}
	concurrency    = kind[int]{scalar(terms.ParseConcurrency), terms.Concurrency}
	rate           = kind[metastore.Rate]{scalar(terms.ParseRate), metastore.Rate.String}
	weights        = kind[map[string]int]{parseWeights, terms.Weights}
	size           = kind[int64]{scalar(terms.ParseSize), terms.Size}
)

// scalar adapts a parser of text.
func scalar[T any](parse func(string) (T, error)) func(*yaml.Node) (T, error) {
	return func(n *yaml.Node) (T, error) { return parse(n.Value) }
}

func orNone(text string) string { return cmp.Or(text, terms.None) }

// nameText is the inverse of parseName.
func nameText(name string) string {
	if name == terms.None {
		return strconv.Quote(name)
	}
	return orNone(name)
}

func parsePositive(n *yaml.Node) (int, error) {
	v, err := strconv.ParseInt(n.Value, 10, 32)
	if err != nil || v < 1 {
		return 0, errors.New("must be a positive whole number")
	}
	return int(v), nil
}

func parsePositiveOrNone(n *yaml.Node) (int, error) {
	if terms.IsNoLimit(n.Value) {
		return 0, nil
	}
	return parsePositive(n)
}

func parseBool(n *yaml.Node) (on bool, err error) {
	if isNull(n) || !decodeScalar(n, &on) {
		return false, errors.New("must be true or false")
	}
	return on, nil
}

// parseTrue is for a setting that other topics and settings can turn on, and nothing can turn off.
func parseTrue(n *yaml.Node) (bool, error) {
	on, err := parseBool(n)
	if err == nil && !on {
		return false, errors.New("cannot be turned off: leave it out")
	}
	return on, err
}

// parseName reads the name of a topic, or none as "". In quotes, none is a name.
func parseName(n *yaml.Node) (string, error) {
	if n.Value == terms.None && n.Style == 0 {
		return "", nil
	}
	if isNull(n) || metastore.ValidateName(n.Value) != nil {
		return "", errors.New("must be the name of a topic or a queue")
	}
	return n.Value, nil
}

func parseMillis(n *yaml.Node) (int64, error) {
	d, err := terms.ParseDuration(n.Value)
	if err != nil || d < 0 || d%time.Millisecond != 0 {
		return 0, errors.New("must be a duration with units, such as 500ms, 30s, 5m, 12h or 7d")
	}
	return d.Milliseconds(), nil
}

func parsePositiveMillis(n *yaml.Node) (int64, error) {
	ms, err := parseMillis(n)
	if err == nil && ms == 0 {
		return 0, errors.New("must be at least 1ms")
	}
	return ms, err
}

func parseSeconds(n *yaml.Node) (int, error) {
	ms, err := parseMillis(n)
	if err == nil && ms%1000 != 0 {
		return 0, errors.New("must be whole seconds")
	}
	return int(ms / 1000), err
}

func parseWeights(n *yaml.Node) (map[string]int, error) {
	errWeights := errors.New("must be a mapping of keys to numbers, such as {critical: 20}, or none")
	if n.Value == terms.None {
		return nil, nil
	}
	if byKey, err := terms.ParseWeights(n.Value); err == nil { // as the flag has them
		return byKey, nil
	}
	pairs, err := pairsOf(n, "a mapping")
	if err != nil || isNull(n) {
		return nil, errWeights
	}
	byKey := map[string]int{}
	for _, p := range pairs {
		if byKey[p.key], err = strconv.Atoi(p.value.Value); err != nil {
			return nil, errWeights
		}
	}
	return byKey, nil
}

func parseRetention(n *yaml.Node) (int64, error) {
	if n.Value == terms.Forever {
		return 0, nil
	}
	return parseMillis(n)
}

func retentionText(ms int64) string {
	if ms == 0 {
		return terms.Forever
	}
	return millisText(ms)
}

func parseDurations(n *yaml.Node) (list []int64, err error) {
	errDurations := errors.New("must be a list of durations with units, such as [1s, 10s, 1m]")
	items := n.Content
	switch {
	case n.Value == terms.None:
		return nil, nil
	case n.Kind == yaml.ScalarNode: // as the flag has them
		for text := range strings.SplitSeq(n.Value, ",") {
			items = append(items, &yaml.Node{Value: strings.TrimSpace(text)})
		}
	case n.Kind != yaml.SequenceNode:
		return nil, errDurations
	}
	for _, item := range items {
		ms, err := parseMillis(resolve(item))
		if err != nil {
			return nil, errDurations
		}
		list = append(list, ms)
	}
	return list, nil
}

func durationsText(list []int64) string { return orNone(strings.Join(each(list, millisText), ",")) }

// parseDocument reads a JSON Schema that is written in YAML, or as JSON in a string.
func parseDocument(n *yaml.Node) ([]byte, error) {
	const want = "must be a JSON Schema: a mapping whose keys are text, or a string of JSON"
	if n.ShortTag() == "!!str" {
		if err := textfile.CheckJSON([]byte(n.Value)); err != nil {
			return nil, fmt.Errorf("%s; in the string, %w", want, err)
		}
		return []byte(n.Value), nil
	}
	if n.Kind == yaml.MappingNode {
		if doc, err := appendJSON(nil, n); err == nil {
			return doc, nil
		}
	}
	return nil, errors.New(want)
}

// documentText returns a digest of a schema, which its spacing and order of keys do not affect.
func documentText(doc []byte) string {
	canonical := schema.Normalize(doc)
	if canonical == nil {
		return orNone("")
	}
	return fmt.Sprintf("sha256:%.6x", sha256.Sum256(canonical))
}
