package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"narad/internal/textfile"
)

// entry is one value in the file.
type entry struct {
	key   string // "http.addr"
	value json.RawMessage
	line  int
}

// parseFile returns the values in a configuration file, which is a JSON object of objects. Invalid
// JSON and repeated keys are errors.
func parseFile(file []byte) ([]entry, error) {
	if err := textfile.CheckJSON(file); err != nil {
		return nil, err
	}
	p := fileParser{src: file, dec: json.NewDecoder(bytes.NewReader(file)), seen: map[string]bool{}}
	p.dec.UseNumber()
	if err := p.top(); err != nil {
		return nil, err
	}
	return p.entries, nil
}

// fileParser reads JSON token by token, because json.Unmarshal would neither report a repeated key
// nor give the line of a value.
type fileParser struct {
	src     []byte
	dec     *json.Decoder
	seen    map[string]bool
	entries []entry
}

// top reads the whole file.
func (p *fileParser) top() error {
	token, err := p.dec.Token()
	if err != nil {
		return p.at(err)
	}
	if token != json.Delim('{') {
		return p.at(errors.New("a configuration file must be a JSON object"))
	}
	return p.object("")
}

// object reads an object's members after its opening brace, joining section and member names into
// keys like "http.addr".
func (p *fileParser) object(prefix string) error {
	for p.dec.More() {
		token, err := p.dec.Token()
		if err != nil {
			return p.at(err)
		}
		name, _ := token.(string)
		key := prefix + name
		line := p.line()
		if p.seen[key] {
			return p.at(fmt.Errorf("%s is set twice", key))
		}
		p.seen[key] = true

		if prefix == "" && isSection(name) {
			if err := p.section(name); err != nil {
				return err
			}
			continue
		}
		var raw json.RawMessage
		if err := p.dec.Decode(&raw); err != nil {
			return p.at(err)
		}
		p.entries = append(p.entries, entry{key, raw, line})
	}
	if _, err := p.dec.Token(); err != nil { // the closing brace
		return p.at(err)
	}
	return nil
}

// section reads the value of a section such as "http".
func (p *fileParser) section(name string) error {
	open, err := p.dec.Token()
	if err != nil {
		return p.at(err)
	}
	if open != json.Delim('{') {
		return p.at(fmt.Errorf("%s must be an object", name))
	}
	return p.object(name + ".")
}

// line returns the line that the decoder has reached.
func (p *fileParser) line() int { return 1 + bytes.Count(p.src[:p.dec.InputOffset()], []byte("\n")) }

// at adds the current line to an error.
func (p *fileParser) at(err error) error { return fmt.Errorf("line %d: %w", p.line(), err) }

// isSection reports whether some key starts with name and a dot.
func isSection(name string) bool {
	for _, s := range settings {
		if strings.HasPrefix(s.key, name+".") {
			return true
		}
	}
	return false
}

// textOf returns a JSON value as text. If the value has the wrong type, wrong names the expected
// one.
func (k kind) textOf(raw json.RawMessage) (value, wrong string) {
	first := raw[0]
	switch k {
	case numberKind:
		if first == '-' || isDigit(rune(first)) {
			return string(raw), ""
		}
		return "", "a number"
	case booleanKind:
		if first == 't' || first == 'f' {
			return string(raw), ""
		}
		return "", "true or false"
	case listKind:
		if first == '[' {
			return listText(raw)
		}
		if isDigit(rune(first)) { // a list of one number is printed as that number
			return string(raw), ""
		}
	}
	if first != '"' {
		return "", k.String()
	}
	if err := json.Unmarshal(raw, &value); err != nil {
		return "", k.String()
	}
	return value, ""
}

func (k kind) String() string {
	return [...]string{
		textKind: "a string", numberKind: "a number", booleanKind: "true or false",
		listKind: "an array or a comma-separated string",
	}[k]
}

// listText joins an array of strings or numbers with commas.
func listText(raw json.RawMessage) (value, wrong string) {
	var items []json.RawMessage
	if err := json.Unmarshal(raw, &items); err != nil {
		return "", listKind.String()
	}
	words := make([]string, len(items))
	for i, item := range items {
		if item[0] == '"' {
			// An item with a comma would later be split in two.
			err := json.Unmarshal(item, &words[i])
			if err != nil || strings.Contains(words[i], ",") {
				return "", listKind.String()
			}
			continue
		}
		var n json.Number
		if err := json.Unmarshal(item, &n); err != nil {
			return "", listKind.String()
		}
		words[i] = n.String()
	}
	return strings.Join(words, ","), ""
}
