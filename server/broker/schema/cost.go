package schema

import (
	"encoding/json"
	"math/big"
	"strconv"
	"unsafe"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// The validator offers one hook: an extension that runs after a subschema's other keywords, and not
// at all if one of them fails early. So the caller pays for a subschema before it applies it to a
// value ([node.apply]). Keywords whose work does not follow from the size of the value are taken
// out of the validator and charge as they run (members.go).

// validatorVersion is the only version of the validator that this package is known to work with.
// The package rewrites compiled schemas, relies on the order in which keywords run, passes a
// pointer through the value's location ([meter.token]), and has weights that were measured against
// this version. An upgrade could break any of that without a compile error, so TestValidatorVersion
// fails on any other version.
const validatorVersion = "v6.0.3"

// Steps and bytes for the validator's operations.
const (
	visitSteps    = 150 // applying a subschema
	failSteps     = 150 // reporting that it does not match
	levelSteps    = 8   // copying one level of a value's location
	lookupSteps   = 25  // finding a name in an object, or iterating over it
	trackSteps    = 150 // tracking one member for unevaluatedProperties or unevaluatedItems
	formatSteps   = 400 // checking a format, plus formatPerByte for each byte
	formatPerByte = 40
	lengthPerByte = 2 // counting characters

	frameBytes = 2 << 10 // stack for one nested subschema
	errorBytes = 256     // one error, plus levelBytes for each level of its location
	levelBytes = 16
	trackBytes = 48
)

// maxInlined is the most subschemas that a caller pays for on behalf of one that it applies in
// place. Beyond that, the subschema gets a guard and pays for itself if and when it runs.
const maxInlined = 4

// cost describes the work of applying some subschemas to one value, without its members.
type cost struct {
	visits  int64 // subschemas
	frames  int64 // longest chain among them
	names   int64 // names to look up in an object
	errors  int64 // errors in addition to one per subschema
	formats int64
	regexes int64 // formats that parse a regular expression
	lengths int64 // subschemas that count characters
	numbers int64 // conversions of a number to its exact value
	bounds  int64 // steps for comparing a number with the bounds in the document
	steps   int64 // steps for any value
}

// include adds the cost of subschemas that are applied in place.
func (c *cost) include(o cost) {
	c.visits += o.visits
	c.frames = max(c.frames, o.frames+1)
	c.names += o.names
	c.errors += o.errors
	c.formats += o.formats
	c.regexes += o.regexes
	c.lengths += o.lengths
	c.numbers += o.numbers
	c.bounds += o.bounds
	c.steps += o.steps
}

// costOf returns the cost of the keywords that [takeMembers] has left in s.
func costOf(s *jsonschema.Schema) cost {
	c := cost{visits: 1, frames: 1}
	lookUp := func(names ...string) {
		for _, name := range names {
			c.names += 1 + int64(len(name))/256
		}
	}
	lookUp(s.Required...)
	for name, dependency := range s.Dependencies {
		names, _ := dependency.([]string)
		lookUp(name)
		lookUp(names...)
		c.errors++
	}
	for name, names := range s.DependentRequired {
		lookUp(name)
		lookUp(names...)
		c.errors++
	}
	for name := range s.DependentSchemas {
		lookUp(name)
	}

	if s.Const != nil {
		c.steps += equalSteps(*s.Const)
	}
	if s.Enum != nil {
		for _, v := range s.Enum.Values {
			c.steps += equalSteps(v)
		}
	}

	if s.Format != nil {
		c.formats++
	}
	if s.Format == &regexFormat {
		c.regexes++
	}
	if s.MinLength != nil || s.MaxLength != nil {
		c.lengths++
	}
	if s.Types != nil && *s.Types&integerType != 0 {
		c.numbers++
	}
	c.bounds = boundSteps(s)
	if c.bounds > 0 {
		c.numbers++
	}
	if s.MultipleOf != nil {
		c.numbers += 2 // reducing the quotient
	}
	return c
}

// integerType is the bit for "integer" in jsonschema.Types, which the validator does not export.
var integerType = func() (t jsonschema.Types) {
	t.Add("integer")
	return t
}()

// equalSteps returns the steps for comparing a value with v, which is a string, a boolean or null.
func equalSteps(v any) int64 {
	text, _ := v.(string)
	return 10 + int64(len(text))/16
}

// boundSteps returns the steps that the numbers in s add to a comparison, or 0 if it has none.
func boundSteps(s *jsonschema.Schema) (steps int64) {
	for _, r := range []*big.Rat{
		s.Minimum, s.Maximum, s.ExclusiveMinimum, s.ExclusiveMaximum, s.MultipleOf,
	} {
		if r != nil {
			bits := int64(r.Num().BitLen() + r.Denom().BitLen())
			steps += 100 + digitSteps(bits*3/10) // a bit is about 0.3 decimal digits
		}
	}
	return steps
}

// digitSteps returns the steps for exact arithmetic on a number, which is quadratic.
func digitSteps(digits int64) int64 { return 8*digits + digits*digits/64 }

// digitsOf returns the length of a number once its exponent is written out.
func digitsOf(n json.Number) int64 {
	mantissa, exponent := splitNumber(n)
	return int64(len(mantissa) + max(exponent, -exponent))
}

// splitNumber splits a number at its exponent, whose size decode has limited.
func splitNumber(n json.Number) (mantissa string, exponent int) {
	for i := range len(n) {
		if n[i] == 'e' || n[i] == 'E' {
			exponent, _ = strconv.Atoi(string(n[i+1:]))
			return string(n[:i]), exponent
		}
	}
	return string(n), 0
}

// numberSteps returns the steps for converting a number to its exact value.
func numberSteps(n json.Number) int64 {
	for i := range len(n) {
		if n[i] == '.' || n[i] == 'e' || n[i] == 'E' {
			// The fraction is reduced, and an exponent may have any number of leading zeros.
			return 800 + 8*int64(len(n)) + digitSteps(digitsOf(n))
		}
	}
	return 400 + digitSteps(int64(len(n)))
}

// node is a subschema with the cost of applying it.
type node struct {
	schema *jsonschema.Schema
	cost
	tracks tracking
	done   bool // cost is complete
}

// tracking says which of unevaluatedProperties and unevaluatedItems a document has.
type tracking struct{ properties, items bool }

// charge pays for applying n to v, which is nested depth levels deep. It returns the bytes that the
// caller must release afterwards even if v does not match.
func (n *node) charge(m *meter, v any, depth int64) (scratch int64) {
	// Subschemas that are applied in place are usually alternatives, so most of them fail.
	steps := n.steps + n.visits*(visitSteps+depth*levelSteps) + (n.visits-1)*failSteps
	bytes := (n.visits + n.errors) * (errorBytes + depth*levelBytes)

	var tracked int64 // members that the validator tracks for unevaluated…
	switch v := v.(type) {
	case map[string]any:
		members := int64(len(v))
		steps += (n.visits*members + 2*n.names) * lookupSteps
		steps += n.errors * (failSteps + depth*levelSteps)
		bytes += n.names * 2 * levelBytes
		if n.tracks.properties {
			tracked = members
			for name := range v {
				steps += n.visits * int64(len(name)) / 8
			}
		}
	case []any:
		if n.tracks.items {
			tracked = int64(len(v))
		}
	case string:
		size := int64(len(v))
		steps += n.visits*size/2 + n.lengths*size*lengthPerByte
		steps += n.formats * (formatSteps + size*formatPerByte)
		bytes += n.formats * size // an error may quote the value
		if n.regexes > 0 {
			parse, tree := parseCost(v)
			steps += n.regexes * parse
			bytes += tree
		}
	case json.Number:
		if n.numbers > 0 {
			steps += n.numbers*numberSteps(v) + n.bounds
		}
	}

	scratch = n.frames * (frameBytes + tracked*trackBytes)
	m.chargeMemory(bytes + scratch)
	m.spend(steps + n.visits*tracked*trackSteps)
	return scratch
}

// apply validates v against n. v is the member of the current value at path, or without a path the
// current value itself.
func (n *node) apply(m *meter, ctx *jsonschema.ValidatorContext, v any, path ...string) error {
	held := m.held
	scratch := n.charge(m, v, int64(len(ctx.ValueLocation())))
	m.enter(n.frames)
	err := ctx.Validate(n.schema, v, path)
	m.frames -= n.frames

	if err == nil {
		m.held = held // only errors outlive the call
	} else {
		m.held -= scratch
		m.spend(failSteps)
	}
	return err
}

// guard wraps a subschema that the validator would apply directly, so that its cost is still
// charged. It is the only keyword of a stand-in, which takes the subschema's place.
type guard struct {
	target *node
	self   node // cost of the stand-in
}

// Validate implements jsonschema.SchemaExt.
func (g *guard) Validate(ctx *jsonschema.ValidatorContext, v any) {
	m := meterOf(ctx)
	held := m.held
	scratch := g.self.charge(m, v, int64(len(ctx.ValueLocation())))
	if err := g.target.apply(m, ctx, v); err != nil {
		m.held -= scratch
		ctx.AddErr(err)
	} else {
		m.held = held
	}
}

// entry is the only keyword of the subschema at which every validation starts. Its value is the
// pair of the meter and the message.
type entry struct{ root *node }

// Validate implements jsonschema.SchemaExt.
func (e entry) Validate(ctx *jsonschema.ValidatorContext, v any) {
	pair := v.([]any)
	m := pair[0].(*meter)
	ctx.AddErr(e.root.apply(m, ctx, pair[1], m.token()))
}

// token returns a string that points to m. A compiled schema is shared, and the location of the
// current value is the only state of a validation that the validator shows to an extension. So
// [entry] makes this string the first token of every location.
func (m *meter) token() string { return unsafe.String(&m.tag, 1) }

// meterOf returns the meter of the validation that ctx belongs to.
func meterOf(ctx *jsonschema.ValidatorContext) *meter {
	return (*meter)(unsafe.Pointer(unsafe.StringData(ctx.ValueLocation()[0])))
}

// instrument rewrites the subschemas in g so that none runs without being paid for. It returns the
// subschema at which validation starts.
func instrument(g *graph) *jsonschema.Schema {
	root := g.nodes[0]
	var tracks tracking
	nodes := make(nodes, len(g.nodes))
	for _, s := range g.nodes {
		nodes[s] = &node{schema: s}
		tracks.properties = tracks.properties || s.UnevaluatedProperties != nil
		tracks.items = tracks.items || s.UnevaluatedItems != nil
		// A document with dynamic references has one resource, so their targets are known now.
		if s.DynamicRef != nil {
			s.DynamicRef.Anchor = ""
		}
		if s.RecursiveRef != nil && s.RecursiveRef.RecursiveAnchor && root.RecursiveAnchor {
			s.RecursiveRef = root
		}
	}

	// Every node exists now, so members can point to them.
	for _, s := range g.nodes {
		nodes[s].tracks = tracks
		s.RecursiveAnchor = false // resolved above
		if m := takeMembers(s, nodes); m != nil {
			s.Extensions = append(s.Extensions, m)
		}
		if s.Format != nil && s.Format.Name == "regex" {
			s.Format = &regexFormat // a pattern in a message is never executed
		}
	}

	// Pricing comes last, because it covers only the keywords that takeMembers has left.
	for _, s := range g.nodes {
		nodes.price(s)
	}
	return standIn(root, entry{nodes[root]})
}

// standIn returns a subschema at the location of s that only runs the given keyword.
func standIn(s *jsonschema.Schema, keyword jsonschema.SchemaExt) *jsonschema.Schema {
	return &jsonschema.Schema{
		Location: s.Location, DraftVersion: s.DraftVersion, Extensions: []jsonschema.SchemaExt{keyword},
	}
}

// nodes holds the node of each subschema in a document.
type nodes map[*jsonschema.Schema]*node

// guarded returns a stand-in for s, or nil if s is nil.
func (all nodes) guarded(s *jsonschema.Schema) *jsonschema.Schema {
	if s == nil {
		return nil
	}
	// The stand-in searches the chain of subschemas for a cycle, and so does its target.
	self := node{cost: cost{visits: 1, frames: 1, steps: maxChain}, tracks: all[s].tracks}
	return standIn(s, &guard{all[s], self})
}

// price sets the cost of s, and guards the subschemas that it does not pay for.
func (all nodes) price(s *jsonschema.Schema) *node {
	n := all[s]
	if n.visits > 0 {
		return n // done, or part of a cycle
	}
	n.cost = costOf(s)

	// link returns what s should apply in place of to: to itself if s pays for it, or else a guard.
	link := func(to *jsonschema.Schema) *jsonschema.Schema {
		if to == nil {
			return nil
		}
		sub := all.price(to)
		if !sub.done || sub.visits > maxInlined {
			return all.guarded(to)
		}
		n.include(sub.cost)
		return to
	}
	s.Ref = link(s.Ref)
	s.RecursiveRef = link(s.RecursiveRef)
	s.Not = link(s.Not)
	s.If = link(s.If)
	s.Then = link(s.Then)
	s.Else = link(s.Else)
	if s.DynamicRef != nil {
		s.DynamicRef.Ref = link(s.DynamicRef.Ref)
	}
	for _, list := range [][]*jsonschema.Schema{s.AllOf, s.AnyOf, s.OneOf} {
		for i := range list {
			list[i] = link(list[i])
		}
	}
	for _, e := range edges(s) { // in a fixed order, so that the cost is the same on every node
		switch e.keyword {
		case "dependencies":
			s.Dependencies[e.name] = link(e.to)
		case "dependentSchemas":
			s.DependentSchemas[e.name] = link(e.to)
		}
	}

	// These apply to members of the value, so s cannot pay for them in advance.
	s.UnevaluatedProperties = all.guarded(s.UnevaluatedProperties)
	s.UnevaluatedItems = all.guarded(s.UnevaluatedItems)
	n.done = true
	return n
}
