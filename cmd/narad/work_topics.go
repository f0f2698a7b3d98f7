package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"narad/client"
)

// parseWorkTopics parses arguments such as "mail", "critical=5" and "reports=1,max=2,timeout=10m".
func parseWorkTopics(args []string) (topics []client.WeightedTopic, _ error) {
	if len(args) > client.MaxWorkTopics {
		return nil, usagef("narad work takes at most %d topics, not %d", client.MaxWorkTopics, len(args))
	}
	for _, arg := range args {
		topic, err := parseWorkTopic(arg)
		if err != nil {
			return nil, usagef("in %q, %w", arg, err)
		}
		if slices.ContainsFunc(topics, func(t client.WeightedTopic) bool { return t.Name == topic.Name }) {
			return nil, usagef("topic %s is listed twice; to favour it, write %[1]s=2", topic.Name)
		}
		topics = append(topics, topic)
	}
	return topics, nil
}

func parseWorkTopic(arg string) (t client.WeightedTopic, err error) {
	parts := strings.Split(arg, ",")
	name, weight, hasWeight := strings.Cut(parts[0], "=")
	if t.Name = name; name == "" {
		return t, errors.New("the topic's name is missing")
	}
	if hasWeight {
		if t.Weight, err = parseAtLeastOne("the weight", weight); err != nil {
			return t, err
		}
	}

	seen := map[string]bool{}
	for _, option := range parts[1:] {
		key, value, _ := strings.Cut(option, "=")
		switch {
		case seen[key]:
			err = fmt.Errorf("%s is given twice", key)
		case key == "max":
			t.Max, err = parseAtLeastOne("max", value)
		case key == "timeout":
			t.Timeout, err = parseTopicTimeout(value)
		case option == "hold":
			t.Hold = true
		default:
			err = fmt.Errorf("%q is not max=N, timeout=DURATION or hold; separate topics with spaces", option)
		}
		if err != nil {
			return t, err
		}
		seen[key] = true
	}
	return t, nil
}

func parseAtLeastOne(what, text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%s must be a whole number of at least 1", what)
	}
	return n, nil
}

// parseTopicTimeout returns a value for [client.WeightedTopic.Timeout]. As for --timeout, 0 means
// unlimited.
func parseTopicTimeout(text string) (time.Duration, error) {
	var d durationValue
	if err := d.Set(text); err != nil || d < 0 {
		return 0, errors.New("timeout must be a duration such as 10m, or 0 for none")
	}
	return cmp.Or(time.Duration(d), -1), nil
}
