package server

import (
	_ "embed"
	"strconv"
)

// openAPI describes the routes. TestOpenAPIRoutes, TestOpenAPITypes and the conformance tests keep
// it true.
//
//go:embed openapi.yaml
var openAPI []byte

func serveOpenAPI(x *exchange) error {
	h := x.Header()
	h["X-Content-Type-Options"] = headerNosniff
	h["Content-Type"] = []string{"application/yaml"}
	h["Content-Length"] = []string{strconv.Itoa(len(openAPI))}
	_, _ = x.Write(openAPI) // an error means the client is gone
	return nil
}
