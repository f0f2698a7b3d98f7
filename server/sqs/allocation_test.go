package sqs

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	sdk "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/getkin/kin-openapi/openapi3"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/server"
	"narad/server/broker"
	"narad/server/internal/admit"
)

// What a request may allocate. This includes garbage, so it is several times what is ever live.
const (
	// Without reserving more than its body:
	freeBytes, freePerByte = 1 << 20, 24
	// With a reservation, which must be at least 1/garbageFactor of what it allocates. A short
	// schema may use up the budgets for compiling and comparing it.
	mostBytes, mostPerByte, garbageFactor = 64 << 20, 1000, 4
)

// No request takes memory out of proportion to its size, or outside the node's limits. The test puts
// each hostile value in each place of an otherwise valid request. It takes the places from
// openapi.yaml and from the SDK's types, so a new route, action or field joins it by itself.
func TestRequestsTakeBoundedMemory(t *testing.T) {
	testsize.Require(t, testsize.Long)
	if testsize.Race() {
		t.Skip("runs with the race detector off")
	}
	w := &walk{rig: newRig(t, broker.Options{}), succeeded: map[string]bool{}}
	w.api = server.New(w.broker, server.Options{Metrics: http.NotFoundHandler()})
	w.broker.Limits().Failures.MaxDelay = 0
	w.broker.Limits().Timeout = time.Nanosecond
	w.restore()

	places := slices.Concat(w.routePlaces(), w.actionPlaces())
	random := rand.New(rand.NewPCG(testsize.Seed(), 0))
	// The sizes are just below the limits of bodies. A place that fails is spared the larger ones,
	// with which it might take all of the machine's memory.
	for _, kib := range []int{4, 60, 240, 1000}[:testsize.Pick(2, 2, 2, 4)] {
		values, oneIn := hostileValues(kib<<10), 1
		if kib > 4 {
			oneIn = testsize.Pick(8, 8, 8, 1) // all places take a minute
		}
		t.Run(fmt.Sprint(kib, "KiB"), func(t *testing.T) {
			w.t = t
			places = slices.DeleteFunc(places, func(p place) bool {
				// A policy is JSON within a string, which the limit on values does not see.
				chosen := random.IntN(oneIn) == 0 || strings.Contains(p.body, "Policy")
				return chosen && !w.withstands(p, values)
			})
		})
		w.t = t
	}

	for _, op := range []string{
		"POST /v1/apply", "POST /v1/topics", "PATCH /v1/topics/{topic}", "POST /v1/users",
		"POST /v1/topics/{topic}/produce/batch", "CreateQueue", "SendMessageBatch", "TagQueue form",
		"POST /v1/produce",
	} {
		require.True(t, w.succeeded[op], "no %s was valid, so its fields may not have been reached", op)
	}
}

// hostile is a value that may be expensive to decode.
type hostile struct {
	name                  string
	text, quoted, escaped string // as it is, within a JSON string, and within a URL
}

var inString = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace

// hostileValues returns values of about the given size, in JSON, YAML and the syntax of forms.
func hostileValues(size int) (values []hostile) {
	add := func(name, text string) {
		values = append(values, hostile{name, text, inString(text), url.QueryEscape(text)})
	}
	repeat := func(unit string) string { return strings.Repeat(unit, size/len(unit)) }
	numbered := func(format string) string {
		var b strings.Builder
		for i := 0; b.Len() < size; i++ {
			fmt.Fprintf(&b, format, i)
		}
		return b.String()
	}
	nest := func(open, inner, end string, depth int) string {
		return strings.Repeat(open, depth) + inner + strings.Repeat(end, depth)
	}

	add("long text", repeat("a"))
	add("long text to escape", repeat("<\x7f"))
	add("long invalid text", repeat("\xff"))
	add("long number", repeat("9"))
	add("long key", `{"`+repeat("\xff")+`":0}`)
	add("repeated separators", repeat(",;/:. "))
	add("repeated numbers", "["+repeat("1,")+"1]")
	add("repeated strings", "["+repeat(`"",`)+`""]`)
	add("repeated objects", "["+repeat("{},")+"{}]")
	add("repeated objects in one", `{"enum":[`+repeat(`{"":0},`)+"0]}")
	add("repeated keys", "{"+repeat(`"a":"",`)+`"a":""}`)
	add("repeated YAML keys", "{"+repeat("a,")+"a}")
	add("repeated parameters", repeat("a&"))
	add("repeated comments", repeat("- #\n#\n"))
	add("repeated tags", "%TAG ! "+repeat("a")[size/2:]+"\n--- ["+repeat("!a a,")[size/10*5:]+"]")
	add("wide object", "{"+numbered(`"k%d":"",`)+`"a":""}`)
	add("wide schema", `{"properties":{`+numbered(`"%d":{},`)+`"a":{}}}`)
	add("wide invalid schema", `{"allOf":[`+repeat(`{"type":0},`)+"{}]}")
	add("wide patterns", `{"anyOf":[`+numbered(`{"pattern":"^\\pL{99}%d"},`)+"{}]}")
	add("nested parameters", numbered("%d.a.a.a.a.a.a.a&"))
	add("nested lists", nest("[", "", "]", size/2))
	add("nested objects", nest(`{"a":`, "0", "}", size/6))
	add("nested merges", nest("{<<: ", "{"+numbered("k%d,")+"}", "}", 150))
	aliases := "{k0: &0 {a: 1}"
	for i := range 5 {
		aliases += fmt.Sprintf(", k%d: &%[1]d [%s]", i+1, strings.Repeat(fmt.Sprintf("*%d,", i), 9))
	}
	add("nested aliases", aliases+"}")
	return values
}

// Holes mark where a template takes a hostile value, and in which of its forms.
const hole, quotedHole, escapedHole = "‹text›", "‹quoted›", "‹escaped›"

func (h hostile) fill(template string) string {
	template = strings.Replace(template, escapedHole, h.escaped, 1)
	template = strings.Replace(template, quotedHole, h.quoted, 1)
	return strings.Replace(template, hole, h.text, 1)
}

// place is a request with one hole.
type place struct {
	op, method, target, body string
	header                   string // "Name: value"
	sqs                      bool
}

// samples has valid values for the fields of requests, as JSON. Other fields get "q" or 1.
var samples = map[string]string{
	"name": `"new"`, "username": `"new"`, "action": `"produce"`, "DataType": `"String"`,
}

// templates returns a valid JSON value for a field, and a variant of it for each place within.
func templates(field string, s *openapi3.Schema) (valid string, variants []string) {
	variants = []string{hole, `"` + quotedHole + `"`}
	if s.Items != nil {
		item, inner := templates(field, s.Items.Value)
		return "[" + item + "]", append(variants, wrap("[", inner, "]")...)
	}
	fields, required := fieldsOf(s)
	if s.Type.Is(openapi3.TypeInteger) {
		return "1", variants[:1]
	} else if len(fields) == 0 {
		return cmp.Or(samples[field], `"q"`), variants
	}

	others := func(except string) (members string) {
		for _, name := range required {
			if name != except && fields[name] != nil {
				value, _ := templates(name, fields[name].Value)
				members += fmt.Sprintf("%q:%s,", name, value)
			}
		}
		return members
	}
	variants = []string{hole, "{" + others("") + `"` + quotedHole + `":"q"}`}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		_, inner := templates(name, fields[name].Value)
		variants = append(variants, wrap(fmt.Sprintf("{%s%q:", others(name), name), inner, "}")...)
	}
	return "{" + strings.TrimSuffix(others(""), ",") + "}", variants
}

func wrap(before string, texts []string, after string) (wrapped []string) {
	for _, text := range texts {
		wrapped = append(wrapped, before+text+after)
	}
	return wrapped
}

// fieldsOf returns the fields of an object. A map has the one field "k".
func fieldsOf(s *openapi3.Schema) (fields openapi3.Schemas, required []string) {
	fields, required = openapi3.Schemas{}, slices.Clone(s.Required)
	maps.Copy(fields, s.Properties)
	if values := s.AdditionalProperties.Schema; values != nil {
		fields["k"] = values
	}
	for _, part := range slices.Concat(s.AllOf, s.OneOf) {
		more, alsoRequired := fieldsOf(part.Value)
		maps.Copy(fields, more)
		required = append(required, alsoRequired...)
	}
	return fields, required
}

// walk is a node with both fronts.
type walk struct {
	*rig
	api       http.Handler
	restored  uint64          // the metastore's version after restore
	succeeded map[string]bool // by place.op
}

// routePlaces returns the places in the requests of the HTTP API.
func (w *walk) routePlaces() (places []place) {
	doc, err := openapi3.NewLoader().LoadFromData(w.call("GET", "/v1/openapi.yaml", "").Body.Bytes())
	require.NoError(w.t, err)
	for _, path := range doc.Paths.InMatchingOrder() {
		item := doc.Paths.Value(path)
		for _, method := range slices.Sorted(maps.Keys(item.Operations())) {
			op := item.GetOperation(method)
			parameters := slices.Concat(item.Parameters, op.Parameters)
			add := func(target, body, header string) {
				for _, p := range parameters {
					target = strings.Replace(target, "{"+p.Value.Name+"}", "q", 1)
				}
				places = append(places, place{method + " " + path, method, target, body, header, false})
			}

			valid, bodies := "", []string{hole}
			if op.RequestBody != nil {
				if media := op.RequestBody.Value.Content.Get("application/json"); media != nil && media.Schema != nil {
					valid, bodies = templates("", media.Schema.Value)
				}
			}
			if path == "/v1/apply" {
				bodies = append(bodies, w.topicFiles()...)
			}
			for _, body := range bodies {
				add(path, body, "")
			}
			add(path+"?"+hole, valid, "")
			for _, p := range parameters {
				switch name := p.Value.Name; p.Value.In {
				case openapi3.ParameterInPath:
					add(strings.Replace(path, "{"+name+"}", hole, 1), valid, "")
				case openapi3.ParameterInQuery:
					add(path+"?"+name+"="+hole, valid, "")
				default:
					add(path, valid, name+": "+hole)
				}
			}
		}
	}
	return places
}

// topicFiles returns a body for each place in a topic file, which openapi.yaml knows only as text.
func (w *walk) topicFiles() []string {
	files := []string{"x-a: " + quotedHole}
	for _, kind := range []string{"topic", "queue"} {
		start := kind + "s: {new.fifo: "
		files = append(files, kind+"s: "+quotedHole, start+quotedHole+"}")
		refusal := w.call("POST", "/v1/apply", `{"file":"`+start+`{unknown: 1}}"}`).Body.String()
		_, settings, found := strings.Cut(refusal, "a "+kind+" has ")
		require.True(w.t, found, refusal)
		settings, _, _ = strings.Cut(settings, `"`)
		files = append(files, wrap(start+"{", strings.Split(settings, ", "), ": "+quotedHole+"}}")...)
	}
	return wrap(`{"dry_run":true,"file":"`, files, `"}`)
}

// actionPlaces returns the places in the requests of SQS.
func (w *walk) actionPlaces() (places []place) {
	for _, name := range slices.Sorted(maps.Keys(actions)) {
		method, found := reflect.TypeFor[*sdk.Client]().MethodByName(name)
		require.True(w.t, found, name)
		_, bodies := templates("", schemaOf("", method.Type.In(2)))
		for _, body := range bodies {
			places = append(places, place{name, "POST", "/", body, "X-Amz-Target: AmazonSQS." + name, true})
		}
		// Both protocols fill the same request, so the forms need to cover only their own syntax.
		form := "Action=" + name + "&QueueUrl=q&Tag.1.Key=k&"
		for _, body := range wrap(form, []string{hole, "Tag.1.Value=" + escapedHole}, "") {
			places = append(places, place{name + " form", "POST", "/", body, "", true})
		}
	}
	const signed = "Authorization: AWS4-HMAC-SHA256 "
	for _, header := range []string{"X-Amz-Target: ", "X-Amz-Date: ", signed, signed + "Credential="} {
		places = append(places, place{"any action", "POST", "/", "", header + hole, true})
	}
	return append(places, place{"any action", "GET", "/?" + hole, "", "", true},
		place{"any action", "GET", "/" + hole, "", "", true})
}

// schemaOf describes a type of the SDK.
func schemaOf(field string, typ reflect.Type) *openapi3.Schema {
	s := openapi3.NewObjectSchema()
	switch kind := typ.Kind(); {
	case kind == reflect.Pointer:
		return schemaOf(field, typ.Elem())
	case kind == reflect.Int32:
		return openapi3.NewIntegerSchema()
	case kind == reflect.Slice && typ.Elem().Kind() != reflect.Uint8:
		return openapi3.NewArraySchema().WithItems(schemaOf("", typ.Elem()))
	case field == "Attributes":
		for _, name := range types.QueueAttributeName("").Values() {
			s.WithProperty(string(name), openapi3.NewStringSchema())
		}
	case kind == reflect.Map:
		s.WithAdditionalProperties(schemaOf("", typ.Elem()))
	case kind == reflect.Struct:
		s.Required = []string{"QueueUrl", "QueueName", "Id", "MessageBody", "DataType", "StringValue"}
		for f := range typ.Fields() {
			if f.IsExported() {
				s.WithProperty(f.Name, schemaOf(f.Name, f.Type))
			}
		}
	}
	return s
}

// withstands reports whether every value in one place takes no more memory than it may.
func (w *walk) withstands(p place, values []hostile) bool {
	const maxHead = 64 << 10 // the listeners refuse more
	ok := true
	for _, v := range values {
		filled := p
		filled.target, filled.body, filled.header = v.fill(p.target), v.fill(p.body), v.fill(p.header)
		if len(filled.target)+len(filled.header) > maxHead {
			continue
		}
		// The node's background work is counted too, but does not come with every attempt.
		var err error
		for range 2 {
			if err = w.check(filled); err == nil {
				break
			}
		}
		if err != nil {
			w.t.Errorf("%s: %s %s %s with %s: %v", p.op, p.target, p.header, p.body, v.name, err)
			ok = false
		}
	}
	return ok
}

func (w *walk) check(p place) error {
	size := int64(len(p.target) + len(p.header) + len(p.body))
	free := freeBytes + freePerByte*size
	took := w.allocation(p)
	if took <= free {
		return nil
	}
	if took > mostBytes+mostPerByte*size {
		return fmt.Errorf("%d bytes took %d KiB, out of proportion", size, took>>10)
	}

	// A node that does not have this memory must refuse the request before it takes it. A request
	// that is alone is always admitted, so another tenant holds one byte.
	limits := w.broker.Limits()
	defer func() { limits.Decoding, limits.Memory = nil, nil }()
	for _, pool := range []**admit.Pool{&limits.Decoding, &limits.Memory} {
		*pool = admit.NewPool(admit.Limit{Capacity: took / garbageFactor})
		other := admit.Claim{Pool: *pool}
		require.NoError(w.t, other.Take(1))
	}
	if w.allocation(p) > max(free, took/2) {
		return fmt.Errorf("%d bytes took %d KiB, outside the limits", size, took>>10)
	}
	return nil
}

// allocation returns the bytes that are allocated while a request is served.
func (w *walk) allocation(p place) int64 {
	front, r := w.request(p)
	response := &httptest.ResponseRecorder{} // keeps no body
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	front.ServeHTTP(response, r)
	runtime.ReadMemStats(&after)
	if response.Code/100 == 2 {
		w.succeeded[p.op] = true
	}
	w.restore()
	return int64(after.TotalAlloc - before.TotalAlloc)
}

func (w *walk) request(p place) (front http.Handler, r *http.Request) {
	r = httptest.NewRequest(p.method, "http://localhost/", strings.NewReader(p.body))
	path, query, _ := strings.Cut(p.target, "?")
	r.URL.Path = path
	defer func() { r.URL.RawQuery = query }() // an invalid one cannot be signed
	r.Header.Set("X-Narad-Client", "test")
	setHeader := func() {
		if name, value, found := strings.Cut(p.header, ": "); found {
			r.Header.Set(name, value)
		}
	}
	setHeader()
	if !p.sqs {
		r.SetBasicAuth("root", "pw")
		return w.api, r
	}
	w.key.sign(r, p.body)
	setHeader() // signing replaces some
	return w.server, r
}

func (w *walk) call(method, target, body string) *httptest.ResponseRecorder {
	front, r := w.request(place{method: method, target: target, body: body})
	response := httptest.NewRecorder()
	front.ServeHTTP(response, r)
	return response
}

// restore undoes the changes that would get later requests refused. Afterwards "q" is a user and a
// queue with a schema, and "new" is neither.
func (w *walk) restore() {
	store := w.node.Metastore()
	if store.Version() == w.restored {
		return
	}
	for _, target := range []string{"topics/new", "users/new"} {
		w.call("DELETE", "/v1/"+target, "")
	}
	if _, found := store.User("q"); !found {
		w.addUser("q")
	}
	if latest, _ := store.State().LatestSchema("q"); latest.Version != 1 {
		w.call("DELETE", "/v1/topics/q", "")
		created := w.call("POST", "/v1/topics", `{"name":"q","durable_leases":true,"schema":{}}`)
		require.Equal(w.t, 201, created.Code, created.Body.String())
	}
	w.restored = store.Version()
}
