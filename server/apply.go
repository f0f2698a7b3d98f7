package server

import (
	"net/http"

	"narad/server/declare"
)

// applyRequest is the body of POST /v1/apply.
type applyRequest struct {
	File   string `json:"file"` // the YAML text
	DryRun bool   `json:"dry_run"`
	Force  bool   `json:"force"`
}

// apply makes the topics match a file of declarations.
func (s *Server) apply(x *exchange) error {
	if err := x.onlyParams(); err != nil { // such as a misplaced dry_run
		return err
	}
	body, err := x.body(maxBody)
	if err != nil {
		return err
	}
	var req applyRequest
	if err := decodeStrict(body, &req); err != nil {
		return err
	}
	defaults := declare.Defaults{Topics: s.broker.TopicDefaults(), QueueReplicas: s.opts.QueueReplicas}
	file, err := declare.Parse([]byte(req.File), defaults)
	if err != nil {
		return err
	}

	if req.Force {
		file = file.Forced()
	}
	run := file.Apply
	if req.DryRun {
		run = file.Plan
	}
	results, err := run(x.r.Context(), &x.call)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, struct {
		Topics []declare.Result `json:"topics"`
	}{results})
}
