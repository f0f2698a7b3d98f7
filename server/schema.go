package server

import (
	"fmt"
	"strconv"

	"narad/internal/metastore"
)

func (s *Server) schemaRoutes() []route {
	return []route{{"GET /v1/topics/{topic}/schema", s.getSchema}}
}

// getSchema returns all versions of a topic's schema. It writes the stored documents without
// copying them, because a client may take its time to read several megabytes.
func (s *Server) getSchema(x *exchange) error {
	t, err := x.call.ReadTopic(x.topic)
	if err != nil {
		return err
	}
	parts := schemaParts(t.Name, s.node.Metastore().Schemas(t.Name))
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	// The response keeps the documents alive even if the topic is deleted.
	if err := x.call.ReserveRead(int64(size)); err != nil {
		return err
	}

	h := x.Header()
	h["X-Content-Type-Options"] = headerNosniff
	h["Content-Type"] = headerJSON
	h["Content-Length"] = []string{strconv.Itoa(size)}
	for _, part := range parts {
		if _, err := x.Write(part); err != nil {
			break // the client is gone
		}
	}
	return nil
}

// schemaParts returns the response of getSchema in pieces, which alias the stored documents.
func schemaParts(topic string, versions []metastore.Schema) [][]byte {
	head := fmt.Appendf(nil, `{"topic":%s,"version":%d,"versions":[`, encode(topic), len(versions))
	parts := [][]byte{head}
	for i, v := range versions {
		if i > 0 {
			parts = append(parts, []byte(","))
		}
		opening := fmt.Appendf(nil, `{"version":%d,"schema":`, v.Version)
		parts = append(parts, opening, v.Document, []byte("}"))
	}
	return append(parts, []byte("]}\n"))
}
