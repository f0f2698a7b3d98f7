package conformance

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// Case is one test case.
type Case struct {
	Name  string   `json:"-"` // file name without its extension
	About string   `json:"about"`
	Needs []string `json:"needs"`
	Steps []Step   `json:"steps"`
}

// Step is one request and its expected response. The package documentation describes the fields.
type Step struct {
	About   string             `json:"about"`
	Do      string             `json:"do"` // method and path
	As      *string            `json:"as"`
	Headers map[string]*string `json:"headers"`

	JSON   json.RawMessage `json:"json"`
	Text   *string         `json:"text"`
	Base64 []byte          `json:"base64"`
	Repeat *Repeat         `json:"repeat"`
	Encode string          `json:"encode"`
	Chunks bool            `json:"chunks"`

	Park  bool `json:"park"`
	Retry bool `json:"retry"`
	Times int  `json:"times"`

	Expect Expect            `json:"expect"`
	Save   map[string]string `json:"save"`
}

// Repeat is a body in which Text is repeated.
type Repeat struct {
	Before string `json:"before"`
	Text   string `json:"text"`
	Times  int    `json:"times"`
	After  string `json:"after"`
}

// Expect describes the expected response.
type Expect struct {
	Status  int                `json:"status"`
	Headers map[string]*string `json:"headers"`
	JSON    json.RawMessage    `json:"json"`
	Text    *string            `json:"text"`
	Plain   bool               `json:"plain"`
}

// Load reads all test cases in a directory.
func Load(files fs.FS) ([]Case, error) {
	names, err := fs.Glob(files, "*.json")
	if err != nil {
		return nil, err
	}
	var cases []Case
	for _, name := range names {
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return nil, err
		}
		s := Case{Name: strings.TrimSuffix(path.Base(name), ".json")}
		d := json.NewDecoder(bytes.NewReader(text))
		d.DisallowUnknownFields()
		if err := d.Decode(&s); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		for i, step := range s.Steps {
			if step.Expect.Status == 0 || !strings.Contains(step.Do, " /") {
				return nil, fmt.Errorf(`%s: step %d must have method and path in "do", and "status" in "expect"`,
					name, i)
			}
		}
		cases = append(cases, s)
	}
	return cases, nil
}
