package server

import (
	"net/http"
	"slices"

	"narad/engine"
	"narad/internal/metastore"
)

// holdsPath has the holds of backups and exports, which change no metadata.
const holdsPath = "/v1/holds/{id}"

// backupRoutes serve package backup, beside the lists of topics, users and messages.
func (s *Server) backupRoutes() []route {
	return []route{
		{"GET /v1/about", s.about},
		{"POST /v1/topics/{topic}/restore", s.withLongDeadline(s.restoreTopic)},
		{"PUT " + holdsPath, s.putHold},
		{"DELETE " + holdsPath, s.deleteHold},
	}
}

// about gives the node's time, and the feature level that all members have. One whose record is
// below the oldest supported level cannot return without an upgrade.
func (s *Server) about(x *exchange) error {
	level := metastore.Level
	for level > metastore.OldestPeerLevel && s.state().Knows(level) != nil {
		level--
	}
	return x.value(http.StatusOK, struct {
		NowMs int64 `json:"now_ms"`
		Level int   `json:"feature_level"`
	}{s.broker.Env().Time().UnixMilli(), level})
}

func (s *Server) putHold(x *exchange) error {
	body, err := x.body(maxBody)
	if err != nil {
		return err
	}
	var req struct {
		Topics []string `json:"topics"`
		All    bool     `json:"all"`
	}
	if err := decodeStrict(body, &req); err != nil {
		return err
	}
	slices.Sort(req.Topics)
	return x.hold(slices.Compact(req.Topics), req.All)
}

func (s *Server) deleteHold(x *exchange) error { return x.hold(nil, false) }

func (x *exchange) hold(topics []string, all bool) error {
	id := x.r.PathValue("id")
	if len(id) > engine.MaxID {
		return badf("the ID of a hold must have at most %d bytes", engine.MaxID)
	}
	if err := x.call.Hold(id, topics, all); err != nil {
		return err
	}
	return x.noContent()
}
