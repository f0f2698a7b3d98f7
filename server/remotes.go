package server

import "net/http"

func (s *Server) remoteRoutes() []route {
	remotes := s.adminOnly(s.noRemotes)
	return []route{
		{"POST /v1/cluster/reencrypt-remotes", remotes},
		{"POST /v1/remotes", remotes},
		{"GET /v1/remotes", remotes},
		{"GET /v1/remotes/{name}", remotes},
		{"PATCH /v1/remotes/{name}", remotes},
		{"DELETE /v1/remotes/{name}", remotes},
		{"POST /v1/remotes/{name}/test", remotes},
	}
}

var errNoRemotes = &Error{Status: http.StatusNotImplemented, Text: "remotes are not supported by this server"}

func (s *Server) noRemotes(x *exchange) error {
	x.noStore()
	return errNoRemotes
}
