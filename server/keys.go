package server

import (
	"net/http"
)

// accessKeyBody is the wire form of an access key. Only a new key has its secret.
type accessKeyBody struct {
	ID          string `json:"access_key_id"`
	Secret      string `json:"secret_access_key,omitempty"`
	User        string `json:"username"`
	CreatedAtMs int64  `json:"created_at_ms"`
	CreatedBy   string `json:"created_by,omitempty"`
}

func (s *Server) createAccessKey(x *exchange) error {
	user, now := x.r.PathValue("user"), x.s.broker.Env().Time()
	id, secret, err := x.call.CreateAccessKey(user, now)
	if err != nil {
		return err
	}
	x.noStore()
	return x.value(http.StatusCreated, accessKeyBody{
		ID: id, Secret: secret, User: user, CreatedAtMs: now.UnixMilli(), CreatedBy: x.call.User(),
	})
}

func (s *Server) listAccessKeys(x *exchange) error {
	keys, err := x.call.AccessKeys(x.r.PathValue("user"))
	if err != nil {
		return err
	}
	bodies := make([]accessKeyBody, len(keys))
	for i, k := range keys {
		bodies[i] = accessKeyBody{
			ID: k.ID, User: k.User, CreatedAtMs: k.CreatedAtMs, CreatedBy: k.CreatedBy,
		}
	}
	return x.value(http.StatusOK, bodies)
}

func (s *Server) deleteAccessKey(x *exchange) error {
	if err := x.call.DeleteAccessKey(x.r.PathValue("user"), x.r.PathValue("id")); err != nil {
		return err
	}
	return x.noContent()
}
