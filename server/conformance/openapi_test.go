package conformance

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/stretchr/testify/require"
)

// description loads the OpenAPI description and closes its objects. Clients must accept new fields,
// but here an undescribed one is an error.
var description = sync.OnceValues(func() (*openapi3.T, error) {
	doc, err := openapi3.NewLoader().LoadFromFile("../openapi.yaml")
	if err == nil {
		for _, s := range doc.Components.Schemas {
			closeObject(s.Value)
		}
	}
	return doc, err
})

// closeObject forbids additional properties. It first merges allOf, whose parts would otherwise
// forbid each other's.
func closeObject(s *openapi3.Schema) {
	if s.AllOf != nil {
		s.Type, s.Properties = &openapi3.Types{openapi3.TypeObject}, openapi3.Schemas{}
	}
	for _, part := range s.AllOf {
		closeObject(part.Value)
		maps.Copy(s.Properties, part.Value.Properties)
		s.Required = append(s.Required, part.Value.Required...)
	}
	if s.AllOf = nil; s.Properties != nil {
		s.AdditionalProperties.Has = new(false)
	}
}

// described returns a client that fails unless each response, and each request that succeeds,
// matches the OpenAPI description.
func described(t *testing.T) *http.Client {
	doc, err := description()
	require.NoError(t, err)
	v := &validator{doc: doc}
	t.Cleanup(v.CloseIdleConnections)
	return &http.Client{Transport: v}
}

type validator struct {
	http.Transport
	doc *openapi3.T
}

func (v *validator) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := v.Transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if err := v.check(r, resp, body); err != nil {
		return nil, fmt.Errorf("the exchange does not match openapi.yaml: %.1000s", err)
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

func (v *validator) check(r *http.Request, resp *http.Response, body []byte) error {
	in := v.route(r)
	if in == nil {
		return nil // TestOpenAPIRoutes shows that the server has no such route either
	}
	if resp.StatusCode < 300 {
		if in.Route.Operation.Responses.Status(resp.StatusCode) == nil {
			return fmt.Errorf("status %d is not described", resp.StatusCode)
		}
		if err := checkRequest(in); err != nil {
			return err
		}
	}
	out := &openapi3filter.ResponseValidationInput{
		RequestValidationInput: in, Status: resp.StatusCode, Header: resp.Header,
		Options: &openapi3filter.Options{IncludeResponseStatus: true},
	}
	return openapi3filter.ValidateResponse(r.Context(), out.SetBodyBytes(body))
}

// route finds the operation for a request, or returns nil.
func (v *validator) route(r *http.Request) *openapi3filter.RequestValidationInput {
	for path, item := range v.doc.Paths.Map() {
		if op := item.Operations()[r.Method]; op != nil && fits(path, r.URL.EscapedPath()) {
			params, values := map[string]string{}, strings.Split(r.URL.EscapedPath(), "/")
			for i, name := range strings.Split(path, "/") {
				params[strings.Trim(name, "{}")] = values[i]
			}
			return &openapi3filter.RequestValidationInput{
				Request: r.Clone(r.Context()), PathParams: params,
				Route: &routers.Route{Spec: v.doc, Path: path, PathItem: item, Method: r.Method, Operation: op},
			}
		}
	}
	return nil
}

// checkRequest validates a request's parameters, and its body if that is uncompressed JSON.
func checkRequest(in *openapi3filter.RequestValidationInput) (err error) {
	r, op := in.Request, in.Route.Operation
	opaque := op.OperationID == "produce" || r.GetBody == nil || r.Header.Get("Content-Encoding") != ""
	// The description asks generated clients for both headers, although one is enough.
	r.Header.Set("X-Narad-Client", "conformance")
	r.Header.Set("Content-Type", "application/json")
	if r.Body = nil; !opaque && r.ContentLength > 0 {
		if r.Body, err = r.GetBody(); err != nil {
			return err
		}
	}
	in.Options = &openapi3filter.Options{
		ExcludeRequestBody:  opaque || r.Body == nil && op.RequestBody != nil && !op.RequestBody.Value.Required,
		SkipSettingDefaults: true, AuthenticationFunc: openapi3filter.NoopAuthenticationFunc,
	}
	return openapi3filter.ValidateRequest(r.Context(), in)
}

func TestOpenAPIMismatchesAreSeen(t *testing.T) {
	for _, c := range []struct {
		query      string
		status     int
		body, want string
	}{
		{"", 200, `{"topics":[{"name":"a","id":"1","created_at":1,"color":1}],"next_page_token":""}`, `"color"`},
		{"", 200, `{"topics":[{"name":"a","id":"1"}],"next_page_token":""}`, `"created_at"`},
		{"", 200, `{"topics":[],"next_page_token":0}`, "must be a string"},
		{"", 202, `{"error":"none"}`, "status 202"},
		{"", 400, `{"message":"no"}`, "doesn't match schema"},
		{"?limit=0", 200, `{"topics":[],"next_page_token":""}`, `"limit"`},
	} {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(c.status)
			io.WriteString(w, c.body)
		}))
		_, err := described(t).Get(web.URL + "/v1/topics" + c.query)
		web.Close()
		require.ErrorContains(t, err, c.want)
	}
}
