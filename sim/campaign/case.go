package campaign

import (
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"narad/sim/model"
	"narad/sim/workload"
)

// caseVersion is the version of the [Case] file format.
const caseVersion = 1

// Case is a reproducible run, defined by a seed or by recorded choices. Its JSON form is
// narad-sim's plan file.
//
// The meaning of the choices depends on the code. A case only reproduces its failure on source that
// makes the same sequence of random choices; on any other it is a different run.
type Case struct {
	Version     int              `json:"version"`
	Profile     workload.Profile `json:"profile"`
	Seed        uint64           `json:"seed"`             // also determines the scheduling policy
	Limits      *workload.Limits `json:"limits,omitempty"` // nil: none
	Allow       model.Allowance  `json:"allow,omitempty"`
	Fingerprint string           `json:"fingerprint"`
	Error       string           `json:"error"`
	Commit      string           `json:"commit,omitempty"` // git commit on which it failed
	Mutant      string           `json:"mutant,omitempty"` // the bug that was planted, if any
	Hash        string           `json:"hash,omitempty"`   // trace hash of the failing run
	Plan        string           `json:"plan,omitempty"`   // the settings that it drew
	Choices     Choices          `json:"choices"`          // null: derive them from the seed
}

// NewCase returns the case that reproduces a run with options o and result r.
func NewCase(o workload.Options, r workload.Result) Case {
	c := Case{
		Version: caseVersion,
		Profile: o.Profile,
		Seed:    o.Seed,
		Limits:  o.Limits,
		Allow:   o.Allow,
		Choices: o.Choices,
	}
	if r.Choices != nil {
		c.Choices = r.Choices
	}
	c.setResult(r)
	return c
}

func (c *Case) setResult(r workload.Result) {
	c.Fingerprint = Fingerprint(r.Err)
	c.Hash = fmt.Sprintf("%016x", r.Hash)
	c.Plan = r.Plan
	c.Error = ""
	if r.Err != nil {
		c.Error = r.Err.Error()
	}
}

// Options returns the options that replay the case.
func (c *Case) Options() workload.Options {
	return workload.Options{
		Seed: c.Seed, Profile: c.Profile, Choices: c.Choices, Limits: c.Limits, Allow: c.Allow,
	}
}

// CheckPlan returns an error if the case now draws other settings than it was saved with. It cannot
// judge the later choices, which even the fix of its bug may shift.
func (c *Case) CheckPlan() error {
	if drawn := workload.PlanOf(c.Options()); c.Plan != "" && drawn != c.Plan {
		return fmt.Errorf("campaign: the plan no longer draws what was saved; replay it at %s\n"+
			"saved: %s\ndrawn: %s", cmp.Or(c.Commit, "the commit that wrote it"), c.Plan, drawn)
	}
	return nil
}

// Write writes the case as JSON.
func (c *Case) Write(w io.Writer) error {
	b, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	_, err = w.Write(append(b, '\n'))
	return err
}

// ReadCase reads a case written by [Case.Write]. It fails on unknown fields, versions and profiles.
func ReadCase(r io.Reader) (c Case, err error) {
	d := json.NewDecoder(r)
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil {
		return c, fmt.Errorf("campaign: invalid plan: %w", err)
	}
	if c.Version != caseVersion {
		return c, fmt.Errorf("campaign: plan has version %d, but this binary reads version %d",
			c.Version, caseVersion)
	}
	for _, p := range workload.Profiles() {
		if p == c.Profile {
			return c, nil
		}
	}
	return c, fmt.Errorf("campaign: plan has unknown profile %q", c.Profile)
}

// Choices is a sequence of random choices. In JSON it is base64 of deflated varints, where each 0
// is followed by the number of additional zeros.
type Choices []uint32

// maxChoices limits the number of choices in a file.
const maxChoices = 1 << 26

// MarshalJSON encodes the choices; nil becomes null.
func (c Choices) MarshalJSON() ([]byte, error) {
	if c == nil {
		return []byte("null"), nil
	}
	var packed bytes.Buffer
	w, err := flate.NewWriter(&packed, flate.BestCompression)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(packChoices(c)); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return json.Marshal(base64.StdEncoding.EncodeToString(packed.Bytes()))
}

// UnmarshalJSON decodes the choices.
func (c *Choices) UnmarshalJSON(b []byte) error {
	var text *string
	if err := json.Unmarshal(b, &text); err != nil {
		return err
	}
	if text == nil {
		*c = nil
		return nil
	}
	packed, err := base64.StdEncoding.DecodeString(*text)
	if err != nil {
		return err
	}
	inflated := flate.NewReader(bytes.NewReader(packed))
	raw, err := io.ReadAll(io.LimitReader(inflated, binary.MaxVarintLen32*maxChoices))
	if err != nil {
		return err
	}
	*c, err = unpackChoices(raw)
	return err
}

var errChoices = errors.New("campaign: corrupt choices")

// packChoices encodes c as varints, where each 0 is followed by the number of additional zeros.
func packChoices(c Choices) []byte {
	var raw []byte
	for i := 0; i < len(c); i++ {
		raw = binary.AppendUvarint(raw, uint64(c[i]))
		if c[i] != 0 {
			continue
		}
		more := 0
		for i+1 < len(c) && c[i+1] == 0 {
			more++
			i++
		}
		raw = binary.AppendUvarint(raw, uint64(more))
	}
	return raw
}

// unpackChoices is the inverse of packChoices.
func unpackChoices(raw []byte) (Choices, error) {
	list := Choices{}
	for len(raw) > 0 {
		v, n := binary.Uvarint(raw)
		if n <= 0 || v >= 1<<32 || len(list) >= maxChoices {
			return nil, errChoices
		}
		raw = raw[n:]
		list = append(list, uint32(v))
		if v != 0 {
			continue
		}
		more, n := binary.Uvarint(raw)
		if n <= 0 || more > uint64(maxChoices-len(list)) {
			return nil, errChoices
		}
		raw = raw[n:]
		list = append(list, make(Choices, more)...)
	}
	return list, nil
}
