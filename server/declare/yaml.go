package declare

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.yaml.in/yaml/v4"
)

// Limits on a file once its aliases are expanded. They keep a small file from taking much memory.
const (
	maxExpanded = 16 * MaxFileBytes
	maxDepth    = 200
)

// readYAML returns the only document in text, or nil if there is none.
func readYAML(text []byte) (*yaml.Node, error) {
	// The parser rejects these too, but without a position.
	if i := bytes.IndexFunc(text, isForbidden); i >= 0 {
		line := 1 + bytes.Count(text[:i], []byte("\n"))
		return nil, errorAt(line, "invalid YAML: control characters are not allowed")
	}
	d := yaml.NewDecoder(bytes.NewReader(text))
	var first, second yaml.Node
	if err := d.Decode(&first); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, syntaxError(err)
	}
	if err := d.Decode(&second); err == nil {
		return nil, errorAt(second.Line, "the file must have only one document")
	} else if !errors.Is(err, io.EOF) {
		return nil, syntaxError(err)
	}

	root := first.Content[0]
	budget := maxExpanded
	return root, prepare(root, 0, &budget)
}

func isForbidden(r rune) bool { return r < ' ' && r != '\t' && r != '\n' && r != '\r' }

// syntaxError converts an error of the parser. A missing bracket or quote is noticed only later, so
// it also says where the unfinished value began.
func syntaxError(err error) error {
	e, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return errorAt(1, "invalid YAML: %v", err)
	}
	text := e.Message
	if began := e.ContextMark.Line; began > 0 && began != e.Mark.Line {
		text += fmt.Sprintf(" %s that begins on line %d", e.ContextMsg, began)
	}
	return errorAt(max(e.Mark.Line, 1), "invalid YAML: %s", text)
}

// prepare enforces the limits on n, so that later code can follow its aliases freely. It also keeps
// text that looks like a date from being converted to one.
func prepare(n *yaml.Node, depth int, budget *int) error {
	const nodeBytes = 8
	*budget -= nodeBytes + len(n.Value)
	if *budget < 0 || depth > maxDepth {
		return errorAt(n.Line, "the file is nested too deeply, or its aliases make it too large")
	}
	if n.Alias != nil {
		return prepare(n.Alias, depth+1, budget)
	}
	if n.ShortTag() == "!!timestamp" {
		n.Tag = "!!str"
	}
	for _, child := range n.Content {
		if err := prepare(child, depth+1, budget); err != nil {
			return err
		}
	}
	return nil
}

// resolve returns the node that n stands for.
func resolve(n *yaml.Node) *yaml.Node {
	if n.Alias != nil {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n == nil || n.ShortTag() == "!!null" }

// pair is an entry of a mapping.
type pair struct {
	key   string
	line  int
	value *yaml.Node
}

// pairsOf returns the entries of a mapping in order, followed by those that "<<" merges into it. An
// empty value is an empty mapping. what describes the mapping, for the error if n is none.
func pairsOf(n *yaml.Node, what string) (pairs []pair, err error) {
	if isNull(n) {
		return nil, nil
	}
	if n.Kind != yaml.MappingNode {
		return nil, errorAt(n.Line, "expected %s", what)
	}

	lines := map[string]int{}
	var merged []*yaml.Node
	for entry := range slices.Chunk(n.Content, 2) {
		key, value := resolve(entry[0]), resolve(entry[1])
		line := entry[0].Line
		switch {
		case lines[key.Value] != 0:
			return nil, errorAt(line, "%.200q is repeated from line %d", key.Value, lines[key.Value])
		case key.ShortTag() != "!!merge":
			pairs = append(pairs, pair{key.Value, line, value})
		case value.Kind == yaml.SequenceNode:
			merged = value.Content
		default:
			merged = []*yaml.Node{value}
		}
		lines[key.Value] = line
	}

	for _, source := range merged {
		more, err := pairsOf(resolve(source), what)
		if err != nil {
			return nil, err
		}
		for _, p := range more {
			if lines[p.key] == 0 {
				lines[p.key] = p.line
				pairs = append(pairs, p)
			}
		}
	}
	return pairs, nil
}
